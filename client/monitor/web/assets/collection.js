// Redis hashes, sets and sorted sets as tables.

import { button, el } from './dom.js'
import { legible, plural, toBytes } from './words.js'

const PAGE = 200 // rows
const TOKEN = /"(?:[^"\\]|\\.)*"|[[\]{}:,]|[^ \t\r\n[\]{}:,"]+|"/g
const SCORE = /^[+-]?((\d+\.?\d*|\.\d+)(e[+-]?\d+)?|inf(inity)?)$/i
const BASE64 = /^([a-z\d+/]{4})*([a-z\d+/]{2}==|[a-z\d+/]{3}=)?$/i

const TYPES = new Map([
  ['hash', { title: 'hash', noun: 'field', columns: ['Field', 'Value'], brackets: '{}' }],
  ['set', { title: 'set', noun: 'member', columns: ['Member'], brackets: '[]' }],
  ['zset', { title: 'sorted set', noun: 'member', columns: ['Member', 'Score'], brackets: '{}' }],
])

// Mistake is the first place where a text departs from the form of a collection.
class Mistake extends Error {
  constructor(expected, start, length) {
    super(`expected ${expected}`)
    this.start = start
    this.end = start + length
  }
}

// Tokens reads JSON, and throws a Mistake at the first token that is not the expected one.
class Tokens {
  #all
  #end
  #at = 0

  constructor(text) {
    this.#all = [...text.matchAll(TOKEN)]
    this.#end = text.length
  }

  // next is the next token, or undefined at the end.
  get next() {
    return this.#all[this.#at]?.[0]
  }

  // accept reads the next token if it is the given one.
  accept(token) {
    const matches = this.next === token
    if (matches) this.#at++
    return matches
  }

  expect(...tokens) {
    for (const token of tokens) if (!this.accept(token)) this.fail(token ?? 'nothing more')
  }

  // string reads a string, which isValid must accept. what describes such a string.
  string(what, isValid) {
    const token = this.next ?? ''
    if (!token.startsWith('"')) this.fail('a string in double quotes')

    let text
    try {
      text = JSON.parse(token)
    } catch {
      this.fail('a string on one line, with valid escapes and a closing quote')
    }
    if (!text.isWellFormed()) this.fail('both halves of a surrogate pair')
    if (!isValid(text)) this.fail(what)
    this.#at++
    return text
  }

  fail(expected) {
    const token = this.#all[this.#at]
    throw new Mistake(expected, token?.index ?? this.#end, token?.[0].length ?? 0)
  }
}

const isText = text => !text.startsWith('base64:') || BASE64.test(text.slice('base64:'.length))
const isScore = text => SCORE.test(text) && (/inf/i.test(text) || Number.isFinite(Number(text)))

// read returns the name of a collection's type and its rows, or throws a Mistake. It accepts what the nodes accept; see
// package collection. It reads the strings in order, because a JavaScript object would move numeric names to the front.
function read(text, { mayBeEmpty }) {
  const tokens = new Tokens(text)
  tokens.expect('{', '"$dht"', ':')
  const name = tokens.string('"hash", "set" or "zset"', word => TYPES.has(word))
  const [open, close] = TYPES.get(name).brackets
  tokens.expect(',', '"value"', ':', open)

  const string = () => tokens.string('valid base64 after base64:', isText)
  const rows = []
  if (!mayBeEmpty && tokens.next === close) tokens.fail(`a ${TYPES.get(name).noun}, because Redis has no empty key; delete the key instead`)
  while (!tokens.accept(close)) {
    if (rows.length && !tokens.accept(',')) tokens.fail(`, or ${close}`)
    const row = [string()]
    if (name !== 'set') {
      tokens.expect(':')
      row.push(name === 'zset' ? tokens.string('a score, such as "1.5"', isScore) : string())
    }
    rows.push(row)
  }
  tokens.expect('}', undefined)
  return { name, rows }
}

// MAX_SIZE is the size in bytes beyond which Redis clients cannot make a collection grow.
export const MAX_SIZE = 256 << 10

// sizeOf returns the size of a collection as a node would write it, without spaces between its tokens.
export const sizeOf = text => toBytes(text.match(TOKEN)?.join('') ?? '').length

// looksLikeCollection reports whether text begins as a collection does.
export const looksLikeCollection = text => /^\s*\{\s*"\$dht"/.test(text)

// mistakeIn returns the Mistake that keeps text from being a collection, or null.
export function mistakeIn(text, options = { mayBeEmpty: false }) {
  try {
    read(text, options)
    return null
  } catch (err) {
    if (err instanceof Mistake) return err
    throw err
  }
}

// parseCollection returns {title, caption, columns, rows}, or null if text is not a collection.
export function parseCollection(text) {
  const asStored = { mayBeEmpty: true }
  if (!looksLikeCollection(text) || mistakeIn(text, asStored)) return null

  const { name, rows: all } = read(text, asStored)
  const { title, noun, columns } = TYPES.get(name)
  const rows = [...new Map(all.map(row => [row[0], row])).values()]
  if (name === 'zset') rows.sort((a, b) => score(a) - score(b))
  return { title, caption: `${title}, ${plural(rows.length, noun)}`, columns, rows }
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
