// The live tail: the most recent lines, newest first.

import { arrows, byId, setText } from './dom.js'
import { TailFilter } from './tailfilter.js'
import { lineRow } from './tailline.js'
import { keyOf, number, plural } from './words.js'

const KEPT = 2000 // lines remembered, for a filter that is set later
const SHOWN = 300 // lines in the list
const DRAWN_EVERY = 200 // milliseconds
const MAX_PER_DRAW = 25 // lines drawn per update

// tail creates the live tail, and calls show with a key that the user chose. It returns these functions: add takes a
// line, clear removes all, nodes takes the node names, and limit takes the reason why some or all lines are missing.
export function tail({ show, announce }) {
  const list = byId('tail')
  const pause = byId('tail-pause')
  const filter = new TailFilter(redraw)
  const arrowKeys = arrows(list)

  // An entry is a line with its decoded key and its number.
  let kept = [] // the recent entries
  let beforePause = [] // those of them that a change of the filter may show during a pause
  let undrawn = [] // the newest entries that match the filter, and are not in the list yet
  let waiting = 0 // the number of such entries, including those that undrawn has no room for
  let received = 0, lost = 0, scheduled = false, hasLines = true

  const paused = () => pause.getAttribute('aria-pressed') === 'true'
  // The list does not move while it is paused or has the focus.
  const held = () => paused() || list.contains(document.activeElement)
  const matches = entry => filter.matches(entry)

  function add(line) {
    if (line.op === 'keys' && !filter.wantsListings) return
    if (line.lost && !lost) announce(`some lines are not shown: ${line.detail}`)
    if (line.lost > 1) lost += line.lost // 1 stands for an unknown number

    const entry = { line, key: keyOf(line), number: ++received }
    kept.push(entry)
    if (kept.length > 2 * KEPT) kept = kept.slice(-KEPT)
    if (matches(entry)) {
      waiting++
      undrawn.push(entry)
      if (undrawn.length > SHOWN) undrawn.shift()
    }
    schedule()
  }

  // schedule updates the list after DRAWN_EVERY, so that a burst of lines causes one update.
  function schedule() {
    if (scheduled) return
    scheduled = true
    setTimeout(() => {
      scheduled = false
      if (!held()) flush(MAX_PER_DRAW)
      summary()
    }, DRAWN_EVERY)
  }

  // flush draws the last limit of the waiting entries, and a note in place of the others.
  function flush(limit) {
    const drawn = undrawn.slice(-limit)
    const skipped = waiting - drawn.length
    if (skipped) drawn.unshift({ line: { time: drawn[0].line.time, detail: `${plural(skipped, 'line')} skipped: use a filter to find them` } })
    draw(drawn)
    undrawn = []
    waiting = 0
  }

  function draw(entries) {
    list.prepend(...entries.map(lineRow).reverse())
    while (list.children.length > Math.max(SHOWN, entries.length)) list.lastChild.remove()
    arrowKeys.refresh()
  }

  // redraw rebuilds the list, as after a change of the filter.
  function redraw() {
    const last = paused() ? beforePause.at(-1)?.number ?? 0 : received
    const later = kept.filter(entry => entry.number > last && matches(entry))
    undrawn = later.slice(-SHOWN)
    waiting = later.length

    list.replaceChildren()
    draw((paused() ? beforePause : kept).filter(matches).slice(-SHOWN))
    summary()
  }

  function clear() {
    kept = []
    beforePause = []
    received = lost = 0
    redraw()
  }

  // summary updates the counts, and the text of an empty list.
  function summary() {
    byId('tail-empty').hidden = list.children.length > 0 || !hasLines
    setText(byId('tail-empty'), received ? 'No lines match the filter.' : 'Nothing yet. Requests appear here as they cross the bus.')
    const backlog = held() && waiting ? `${paused() ? 'paused' : 'held'}, ${number(waiting)} waiting` : ''
    setText(byId('tail-sum'), [plural(received, 'line'), lost ? `${number(lost)} not shown` : '', backlog].filter(Boolean).join(' · '))
  }

  pause.addEventListener('click', () => {
    flush(SHOWN)
    const pausing = !paused()
    pause.setAttribute('aria-pressed', pausing)
    beforePause = pausing ? [...kept] : []
    setText(pause, pausing ? 'Resume' : 'Pause')
    summary()
  })
  byId('tail-clear').addEventListener('click', clear)
  list.addEventListener('focusout', schedule)
  list.addEventListener('click', event => {
    const key = event.target.closest('button')?.entry.key
    if (key) show(key)
  })

  return {
    add,
    clear,
    nodes: names => filter.setNodes(names),
    limit(reason, { hasLines: any }) {
      hasLines = any
      setText(byId('tail-limit'), reason)
      summary()
    },
  }
}
