// The verdict on the cluster, and a row for each problem. A click on a row shows what to do.

import { button, el, setText } from './dom.js'
import { legible } from './words.js'

const ROWS = 2 // more would push the keys off a phone's first screen

// findings draws the verdict into heading, and the problems into list.
export function findings(heading, list) {
  const rows = [] // reused, so that an update neither closes a row nor takes its focus
  let expanded = false
  const more = button('', () => {
    expanded = !expanded
    fold()
  }, 'key')
  const last = list.appendChild(el('li', { class: 'more' }, more))

  function fold() {
    last.hidden = rows.length <= ROWS + 1 // the button takes a row too
    for (const [i, { root }] of rows.entries()) root.hidden = i >= ROWS && !last.hidden && !expanded
    setText(more, expanded ? 'Show fewer' : `Show ${rows.length - ROWS} more`)
  }

  return function update(verdict, problems) {
    setText(heading, verdict.text)
    heading.classList.toggle('bad', !verdict.available)

    while (rows.length > problems.length) rows.pop().root.remove()
    while (rows.length < problems.length) {
      rows.push(row())
      last.before(rows.at(-1).root)
    }
    for (const [i, finding] of problems.entries()) rows[i].update(finding)
    list.hidden = !problems.length
    fold()
  }
}

function row() {
  const text = el('span')
  const help = el('p')
  const cue = el('span', { class: 'cue' })
  const root = el('li', null, el('details', null, el('summary', null, text, cue), help))

  function update({ problem, advice, severe }) {
    setText(text, legible(problem))
    text.className = severe ? 'bad' : ''
    setText(cue, advice ? 'What to do' : '')
    setText(help, advice ? legible(`${advice[0].toUpperCase()}${advice.slice(1)}.`) : '')
  }
  return { root, update }
}
