// The difference between two texts, line by line.

import { el } from './dom.js'
import { pretty } from './json.js'
import { escapeControls, hasControls, legible, plural } from './words.js'

const MAX_CELLS = 4_000_000 // of the table of common subsequences; a larger change is shown as a replacement
const MAX_ROWS = 2000
const CONTEXT = 3 // unchanged lines around a change

// edits returns [element name, line] for each line of a and b: del, ins, or span for a line in both.
function edits(a, b) {
// Skip the lines that both texts begin and end with.
  let start = 0, n = a.length, m = b.length
  while (start < n && a[start] === b[start]) start++
  while (n > start && m > start && a[n - 1] === b[m - 1]) [n, m] = [n - 1, m - 1]

// common[i][j] is the length of the longest common subsequence of x from i and y from j.
  const [x, y] = [a.slice(start, n), b.slice(start, m)]
  const common = x.length * y.length > MAX_CELLS ? [] : x.map(() => new Uint16Array(y.length))
  const longest = (i, j) => common[i]?.[j] ?? 0
  for (let i = common.length - 1; i >= 0; i--) {
    for (let j = y.length - 1; j >= 0; j--) {
      common[i][j] = x[i] === y[j] ? longest(i + 1, j + 1) + 1 : Math.max(longest(i + 1, j), longest(i, j + 1))
    }
  }

// Walk the table along a longest subsequence.
  const rows = a.slice(0, start).map(line => ['span', line])
  for (let i = 0, j = 0; i < x.length || j < y.length;) {
    const name = x[i] === y[j] ? 'span' : i < x.length && longest(i + 1, j) >= longest(i, j + 1) ? 'del' : 'ins'
    rows.push([name, name === 'ins' ? y[j] : x[i]])
    if (name !== 'ins') i++
    if (name !== 'del') j++
  }
  return rows.concat(a.slice(n).map(line => ['span', line]))
}

// diff returns an element that shows how before became after.
function diff(before, after) {
  const escape = hasControls(before) || hasControls(after) ? escapeControls : text => text // as the editor does
  const all = edits(...[before, after].map(text => (text ? escape(text).split('\n') : [])))
  const near = i => i >= 0 && all.slice(Math.max(0, i - CONTEXT), i + CONTEXT + 1).some(([name]) => name !== 'span')
  const rows = all.flatMap((row, i) => (near(i) ? [row] : !i || near(i - 1) ? [['i', '⋯']] : []))
  if (rows.length > MAX_ROWS) rows.splice(MAX_ROWS, Infinity, ['i', plural(rows.length - MAX_ROWS, 'more line')])
  return el('pre', { class: 'diff' }, rows.map(([name, line]) => el(name, null, line.replace(/[^\t]+/g, legible))))
}

// textDiff is like diff, but formats JSON first, unless that would hide the difference.
export function textDiff(...texts) {
  const [before, after] = texts.map(text => pretty(text) ?? text)
  return before === after ? diff(...texts) : diff(before, after)
}
