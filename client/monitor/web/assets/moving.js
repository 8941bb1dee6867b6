// The progress of moving keys after a change of the cluster map.

import { el, setText } from './dom.js'

// moving draws into panel, which is hidden while no keys move. It calls announce with a sentence when moving starts or
// ends. isKnown is false if no node has answered.
export function moving(panel, { announce }) {
  const title = el('h3', { id: 'moving-title' }, 'Keys are moving')
  const share = el('strong')
  const fill = el('span', { class: 'bar-fill' })
  const bar = el('div', { class: 'bar', role: 'progressbar', 'aria-labelledby': 'moving-title', 'aria-valuemin': 0, 'aria-valuemax': 100 }, fill)
  const text = el('p', { class: 'hint' })
  panel.append(el('div', { class: 'share-note' }, title, share), bar, text)

  return function update(progress, { isKnown }) {
    if (isKnown && panel.hidden === Boolean(progress)) announce(progress ? 'keys are moving' : 'all keys have moved')
    panel.hidden = !progress
    if (!progress) return
    const { keys, total, text: words } = progress
    const part = total > 0 ? 1 - keys / total : 0
    const percent = Math.floor(part * 100) // never shows 100 % early
    setText(share, total > 0 ? `${percent} %` : '')
    setText(text, words)
    fill.style.setProperty('--part', part)
    if (total > 0) bar.setAttribute('aria-valuenow', percent)
    else bar.removeAttribute('aria-valuenow')
  }
}
