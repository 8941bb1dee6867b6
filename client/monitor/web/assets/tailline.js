// One line of the live tail. An entry is a line of the node with its decoded key.

import { el } from './dom.js'
import { answerChip } from './outcome.js'
import { bytes, keyOf, keyText, legible, listed, micros, plural, shortKey, stamp } from './words.js'

// lineRow returns the element for an entry.
export function lineRow(entry) {
  const { line } = entry
  const kind = line.lost ? 'gap' : line.op ?? line.event ?? 'note'
  return el('li', { class: 'line', 'data-kind': kind, 'data-outcome': line.outcome },
    el('time', null, stamp(line.time)),
    el('span', { class: 'kind' }, line.lost ? '…' : line.subject || (line.op ? `${kind} over TCP` : kind)),
    el('div', { class: 'result' }, topic(entry), result(line)),
    el('span', { class: 'took' }, line.us ? micros(line.us) : ''))
}

// topic returns a button with the line's key, or else the name of its node.
function topic(entry) {
  if (!entry.key) return entry.line.node && el('b', { class: 'key' }, entry.line.node)
  const button = el('button', { type: 'button', class: 'key', title: keyText(entry.key), tabindex: -1 }, el('bdi', null, shortKey(entry.key)))
  button.entry = entry
  return button
}

function result(line) {
  if (line.commit) return commit(line)
  return line.answers ? answers(line) : el('span', { class: 'hint' }, eventText(line))
}

// commit returns the chips of a transaction: what it has done to each key, or why it has done nothing. Its only answer
// is that of the node that has run it.
function commit({ commit: { name, changes = [], more }, outcome, cause, answers: [{ node, detail }] }) {
  const chip = (tone, mark, ...content) => el('span', { class: `chip ${tone}` }, mark && el('span', { 'aria-hidden': true }, mark), ...content)
  const where = el('span', { class: 'hint' }, legible([name, 'on', node].filter(Boolean).join(' ')))
  if (cause) return [chip('bad verdict', '✕', legible(cause)), where]
  if (outcome === 'unchanged') return [chip('calm', '', legible(detail ? `unchanged: ${detail}` : 'unchanged')), where]

  const changeChip = change => chip('good', '✓', el('span', { class: 'word' }, change.status), el('b', null, el('bdi', null, shortKey(keyOf(change)))))
  return [...changes.map(changeChip), more && chip('calm', '', `and ${more} more`), where].filter(Boolean)
}

// answers returns the chips of a request: why it has failed, the answers of its owners, and the other nodes.
function answers({ op, outcome, cause, answers: all }) {
  const bystanders = all.filter(a => a.status === 'not-stored')
  const isCause = a => a.detail === cause || (outcome === 'silent' && a.status === 'silent')
  const owners = all.filter(a => !bystanders.includes(a) && !(cause && isCause(a)))
    .toSorted((a, b) => Number(a.status === 'silent') - Number(b.status === 'silent'))
  const chips = owners.map(a => answerChip(a, op, a.us && a.status !== 'left' && micros(a.us)))

  // Only the outcome has a colour: one owner's answer is no success, and a node that was not needed is no failure.
  const succeeded = outcome && !cause
  const overruled = chips.filter(chip => chip.classList.replace(succeeded ? 'bad' : 'good', 'calm'))
  for (const chip of overruled) chip.firstChild.remove()

  return [
    cause && el('span', { class: 'chip bad verdict' }, el('span', { 'aria-hidden': true }, '✕'), legible(cause)),
    ...chips,
    bystanders.length > 0 && el('span', { class: 'chip calm not-stored', title: bystanders.map(a => `${a.node}: ${a.detail}`).join('\n') },
      el('b', null, listed(bystanders.map(a => a.node))), el('span', { class: 'word' }, 'not-stored')),
    !outcome && overruled.length > 0 && el('span', { class: 'hint' }, 'not confirmed by a majority'),
  ].filter(Boolean)
}

// eventText describes a line that has no answers.
function eventText(line) {
  if (line.lost) return `${line.lost > 1 ? plural(line.lost, 'line') : 'lines'} not shown: ${legible(line.detail ?? '')}`
  return [line.key || line.key64 ? line.node : '', legible(line.detail ?? ''), line.bytes ? bytes(line.bytes) : ''].filter(Boolean).join(', ')
}
