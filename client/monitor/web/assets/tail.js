// The live tail: the most recent lines, newest first.

import { arrows, byId, el, setOptions, setText } from './dom.js'
import { answerChip } from './outcome.js'
import { bytes, keyOf, keyText, legible, micros, number, plural, stamp } from './words.js'

const KEPT = 2000 // lines remembered, for a filter that is set later
const SHOWN = 300 // lines in the list
const DRAWN_EVERY = 200 // milliseconds
const MAX_PER_DRAW = 25 // lines drawn per update

const kinds = ['put', 'get', 'delete', 'update', 'keys', 'up', 'down', 'drain', 'expire', 'merge', 'corrupt', 'repair', 'map', 'map-mismatch']

// tail creates the live tail, and calls show with a key that the user chose. It returns these functions: add takes a
// line, nodes takes the node names, and without takes the reason why there are no lines.
export function tail({ show, announce }) {
  const list = byId('tail')
  const filter = { text: byId('tail-text'), op: byId('tail-op'), node: byId('tail-node') }
  const pause = byId('tail-pause')
  const arrowKeys = arrows(list)

  // An entry is a line with its decoded key. kept holds the recent entries, and undrawn the newest of them, which the
  // list does not show yet. During a pause, beforePause holds those that a change of the filter may show. received and
  // lost count lines, and scheduled is set while an update is pending.
  let kept = [], undrawn = [], received = 0, lost = 0, beforePause = [], scheduled = false, noLinesReason = ''
  setOptions(filter.op, kinds, 1)

  const paused = () => pause.getAttribute('aria-pressed') === 'true'
  // The list does not move while it is paused or has the focus.
  const held = () => paused() || list.contains(document.activeElement)
  const matches = entry => matching(entry, filter.text.value.toLowerCase(), filter.op.value, filter.node.value)

  // Listings are shown only if the filter selects them, because the web UI itself makes one after each change.
  function add(line) {
    if (line.op === 'keys' && filter.op.value !== 'keys') return
    const entry = { line, key: keyOf(line) }
    received++
    if (line.lost && !lost) announce(`some lines are not shown: ${line.detail}`)
    lost += line.lost ?? 0
    kept.push(entry)
    if (kept.length > 2 * KEPT) kept = kept.slice(-KEPT)
    undrawn.push(entry)
    if (undrawn.length > SHOWN) undrawn = undrawn.slice(-SHOWN)
    schedule()
  }

  // schedule updates the list after DRAWN_EVERY, so that a burst of lines causes one update.
  function schedule() {
    if (scheduled) return
    scheduled = true
    setTimeout(() => {
      scheduled = false
      if (!held()) flush()
      summary()
    }, DRAWN_EVERY)
  }

  // flush draws the undrawn entries that match the filter.
  function flush(limit = MAX_PER_DRAW) {
    draw(undrawn.filter(matches), limit)
    undrawn = []
  }

  // draw adds the last limit of entries to the top of the list, and a note in place of the others.
  function draw(entries, limit) {
    const drawn = entries.slice(-limit)
    const more = entries.length - drawn.length
    if (more) drawn.unshift({ line: { time: drawn[0].line.time, detail: `${plural(more, 'line')} skipped: use a filter to find them` } })
    list.prepend(...drawn.map(row).reverse())
    while (list.children.length > SHOWN) list.lastChild.remove()
    arrowKeys.refresh()
  }

  // redraw rebuilds the list, as after a change of the filter.
  function redraw() {
    list.replaceChildren()
    if (!paused()) undrawn = []
    draw((paused() ? beforePause : kept.slice(-KEPT)).filter(matches).slice(-SHOWN), SHOWN)
    summary()
  }

  // summary updates the counts, and the text of an empty list.
  function summary() {
    byId('tail-empty').hidden = list.children.length > 0
    setText(byId('tail-empty'), noLinesReason || (received ? 'No lines match the filter.' : 'Nothing yet. Requests appear here as they cross the bus.'))
    const waiting = held() && undrawn.length ? `${paused() ? 'paused' : 'held'}, ${number(undrawn.length)} waiting` : ''
    setText(byId('tail-sum'), [plural(received, 'line'), lost ? `${number(lost)} not shown` : '', waiting].filter(Boolean).join(' · '))
  }

  pause.addEventListener('click', () => {
    const pausing = !paused()
    pause.setAttribute('aria-pressed', pausing)
    beforePause = pausing ? kept.slice(0, kept.length - undrawn.length).slice(-KEPT) : []
    setText(pause, pausing ? 'Resume' : 'Pause')
    if (!pausing) flush(SHOWN)
    summary()
  })
  byId('tail-clear').addEventListener('click', () => {
    kept = []
    undrawn = []
    beforePause = []
    received = lost = 0
    redraw()
  })
  for (const input of Object.values(filter)) input.addEventListener('input', redraw)
  list.addEventListener('focusout', schedule)
  list.addEventListener('click', event => {
    const key = event.target.closest('button')?.entry.key
    if (key) show(key)
  })

  return {
    add,
    nodes: names => setOptions(filter.node, names, 1),
    without(why = '') {
      noLinesReason = why
      summary()
    },
  }
}

// wordsOf returns the text that the filter searches.
function wordsOf({ line, key }) {
  const answers = (line.answers ?? []).map(a => `${a.node} ${a.status} ${a.detail ?? ''}`)
  return [key ? keyText(key) : '', line.op, line.event, line.node, line.detail, ...answers].filter(Boolean).join(' ').toLowerCase()
}

function matching(entry, text, kind, node) {
  const { line } = entry
  return (!text || (entry.words ??= wordsOf(entry)).includes(text))
    && (!kind || (line.op ?? line.event) === kind)
    && (!node || line.node === node || (line.answers ?? []).some(a => a.node === node && a.status !== 'not-stored'))
}

function row(entry) {
  const { line } = entry
  const kind = line.lost ? 'gap' : line.op ?? line.event ?? 'note'
  return el('li', { class: 'line', 'data-kind': kind },
    el('time', null, stamp(line.time)),
    el('span', { class: 'kind' }, line.lost ? '…' : kind),
    subject(entry),
    line.answers ? el('ul', { class: 'chips' }, line.answers.map(a => answerChip(a, line.op, a.us && a.status !== 'left' && micros(a.us)))) : el('span', { class: 'hint detail' }, eventText(line)),
    el('span', { class: 'took' }, line.us ? micros(line.us) : ''))
}

// subject returns a button with the line's key, or else the name of its node.
function subject(entry) {
  if (!entry.key) return el('b', { class: 'key' }, entry.line.node || '')
  const button = el('button', { type: 'button', class: 'key', tabindex: -1 }, el('bdi', null, keyText(entry.key)))
  button.entry = entry
  return button
}

// eventText describes a line that has no answers.
function eventText(line) {
  if (line.lost) return `${plural(line.lost, 'line')} not shown: ${legible(line.detail ?? '')}`
  return [line.key || line.key64 ? line.node : '', legible(line.detail ?? ''), line.bytes ? bytes(line.bytes) : ''].filter(Boolean).join(', ')
}
