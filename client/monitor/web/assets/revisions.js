// A key's history: its versions, and the difference between any two.

import { textDiff } from './diff.js'
import { button, el } from './dom.js'
import { value } from './outcome.js'
import { bytes, date, plainText, sameBytes, shownLogin } from './words.js'

const when = revision => `${revision.before ? 'before ' : ''}${date(revision.time)}`

// revisions returns the elements for a result of api.history. current is the key's value now, or null. restore is
// called with a revision; older, if given, loads more of them.
export function revisions({ revisions: all, more }, current, { restore, older }) {
  if (!all.length) return [el('p', { class: 'quiet' }, 'No versions are recorded for this key.')]

  const base = el('select', { id: 'compare' }, all.map((r, i) => el('option', { value: i }, when(r))),
    el('option', { value: all.length }, 'nothing'))
  const body = el('div', { class: 'compared', role: 'region', 'aria-label': 'Difference', tabindex: 0 })

  let chosen
  const draw = () => body.replaceChildren(...compare(all[base.value], all[chosen]))
  const choose = i => {
    chosen = i
// The list is newest first, so this compares with the previous version.
    base.value = i + 1
    rows.forEach((li, j) => li.setAttribute('aria-current', i === j))
    draw()
  }

  const rows = all.map((r, i) => row(r, r.version === current?.version, () => choose(i), restore))
  const rest = more && el('li', { class: 'hint' }, older ? button('Show older', older) : 'For more, run dht history.')
  base.addEventListener('change', draw)
  choose(0)
  return [el('ol', null, rows, rest), el('div', null, el('label', { class: 'hint' }, 'Compared with', base), body)]
}

function row(revision, isCurrent, choose, restore) {
  const { deleted, expires, unconfirmed, login, operation } = revision
  const expired = expires <= Date.now()
  const facts = [deleted ? 'deleted' : bytes(revision.value.length), unconfirmed && 'unconfirmed',
    expires && `${expired ? 'expired' : 'expires'} ${date(expires)}`, shownLogin(login), operation]
  const action = expired ? button('Restore without TTL', () => restore({ ...revision, expires: 0 }))
    : button('Restore', () => restore(revision))
  return el('li', null,
    button([when(revision), el('span', { class: 'hint' }, facts.filter(Boolean).join(' · '))], choose, 'revision'),
    isCurrent ? el('span', { class: 'chip good' }, 'current') : !deleted && action)
}

function compare(base, chosen) {
  const show = r => (r.deleted ? [el('p', { class: 'quiet' }, 'Deleted.')] : value({ value: r.value }))
  if (!base) return show(chosen)
  if (sameBytes(base.value, chosen.value)) return [el('p', { class: 'quiet' }, 'No difference.'), ...show(chosen)]
  const texts = [base, chosen].map(r => plainText(r.value))
  if (texts.includes(null)) return [chosen, base].flatMap(r => [el('p', { class: 'hint' }, when(r)), ...show(r)])
  return [textDiff(...texts)]
}
