// Redis hashes, sets and sorted sets as tables.

import { button, el } from './dom.js'
import { legible, plural } from './words.js'

const PAGE = 200 // rows
const STRING = /"(?:[^"\\]|\\.)*"/g

// A shape is the JSON without whitespace, and with s for each string.
const LIST = /^\{s:s,s:\[[s,]*\]\}$/
const PAIRS = /^\{s:s,s:\{[s:,]*\}\}$/
const TYPES = new Map([
  ['hash', { title: 'hash', noun: 'field', columns: ['Field', 'Value'], shape: PAIRS }],
  ['set', { title: 'set', noun: 'member', columns: ['Member'], shape: LIST }],
  ['zset', { title: 'sorted set', noun: 'member', columns: ['Member', 'Score'], shape: PAIRS }],
])

// parseCollection returns {caption, columns, rows}, or null if text is not a collection. It reads the strings in order,
// because a JavaScript object would move numeric names to the front.
export function parseCollection(text) {
  if (!/^\s*\{\s*"\$dht"/.test(text)) return null
  try {
    JSON.parse(text)
  } catch {
    return null
  }

// The strings are "$dht", the type's name, "value", and then the elements.
  const [, name, field, ...elements] = text.match(STRING).map(token => JSON.parse(token))
  const type = TYPES.get(name)
  const shape = text.replace(STRING, 's').replace(/\s/g, '')
  if (field !== 'value' || !type?.shape.test(shape)) return null

  const { title, noun, columns } = type
  const byName = new Map()
  for (let i = 0; i < elements.length; i += columns.length) {
    byName.set(elements[i], elements.slice(i, i + columns.length))
  }
  const rows = [...byName.values()]
  if (name === 'zset') rows.sort((a, b) => score(a) - score(b))
  return { caption: `${title}, ${plural(rows.length, noun)}`, columns, rows }
}

const score = ([, text]) => Number(text.replace(/inf$/, 'Infinity'))

// collectionTable returns an element that shows a result of parseCollection.
export function collectionTable({ columns, rows }, label) {
  const head = el('thead', null, el('tr', null, columns.map(name => el('th', { scope: 'col' }, name))))
  const body = el('tbody')
  const more = button('Show more', addPage)
  function addPage() {
    for (const cells of rows.slice(body.rows.length, body.rows.length + PAGE)) {
      body.append(el('tr', null, cells.map(cell => el('td', null, legible(cell)))))
    }
    more.hidden = body.rows.length === rows.length
  }
  addPage()
  return el('div', { class: 'value collection', role: 'group', tabindex: 0, 'aria-label': label },
    el('table', null, head, body), more)
}
