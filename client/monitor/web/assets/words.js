// Formatting of numbers, times, keys and rules for display.

const group = new Intl.NumberFormat('en-GB')
const clock = new Intl.DateTimeFormat('en-GB', { timeStyle: 'medium' })
const day = new Intl.DateTimeFormat('en-GB', { dateStyle: 'medium', timeStyle: 'medium' })

const LAST_DATE = 8.64e15 // a Date holds no later time, but a key may expire later

export const NONE = '–'

export const number = n => group.format(n)
export const inAll = copies => (copies === 1 ? 'one copy of each key' : copies > 1 ? `${copies} copies of each key` : 'a copy on every matching node')
export const plural = (n, noun, many = `${noun}s`) => `${number(n)} ${n === 1 ? noun : many}`
export const listed = names => (names.length < 2 ? names.join() : `${names.slice(0, -1).join(', ')} and ${names.at(-1)}`)
export const percent = share => `${(share * 100).toFixed(1)} %`
export const rate = n => (n < 9.95 ? n.toFixed(1) : number(Math.round(n)))
export const timeOfDay = at => clock.format(at)
export const date = at => (at > LAST_DATE ? 'after the year 275760' : day.format(at))
export const moment = at => (new Date(at).toDateString() === new Date().toDateString() ? timeOfDay(at) : date(at))
export const stamp = text => `${clock.format(new Date(text))}.${text.match(/\.(\d{3})/)?.[1] ?? '000'}`

export function bytes(n) {
  if (n < 1000) return plural(n, 'byte')
  const unit = Math.min(4, Math.floor(Math.log10(n) / 3))
  return `${(n / 1000 ** unit).toPrecision(3)} ${['', 'kB', 'MB', 'GB', 'TB'][unit]}`
}

export function micros(us) {
  if (us < 1000) return `${Math.round(us)} µs`
  if (us < 1e6) return `${(us / 1000).toFixed(us < 1e4 ? 1 : 0)} ms`
  return `${(us / 1e6).toFixed(1)} s`
}

export function span(ms) {
  const s = Math.max(0, Math.round(ms / 1000))
  /** @type {[number, string][]} */
  const parts = [[Math.floor(s / 86400), 'd'], [Math.floor(s / 3600) % 24, 'h'], [Math.floor(s / 60) % 60, 'min'], [s % 60, 's']]
  const first = parts.findIndex(([n]) => n > 0)
  return first < 0 ? '0 s' : parts.slice(first, first + 2).map(([n, unit]) => `${n} ${unit}`).join(' ')
}

// duration formats a TTL as the key box and the API accept it, such as 1h2m3s.
export function duration(ms) {
  const s = Math.max(1, Math.round(ms / 1000))
  const parts = [[Math.floor(s / 86400), 'd'], [Math.floor(s / 3600) % 24, 'h'], [Math.floor(s / 60) % 60, 'm'], [s % 60, 's']]
  return parts.filter(([n]) => n).map(part => part.join('')).join('')
}

// fromSpan turns a TTL that is written as by span, such as 1 h 29 min, into one that the API accepts.
export const fromSpan = text => text.replace(/(?<=\d)\s+(?=[a-z])|(?<=[a-z])\s+(?=\d)/g, '').replace(/min(?![a-z])/, 'm')

// whenWritten formats the time at the start of a version, which is a UUIDv7. After a clock was ahead, versions stay
// ahead.
export function whenWritten(version) {
  const at = parseInt(version.replace('-', '').slice(0, 12), 16)
  return at > Date.now() + 60_000 ? 'write time unknown: a clock was ahead' : `written ${date(at)}`
}

export const system = os => ({ linux: 'Linux', darwin: 'macOS', android: 'Android', windows: 'Windows' })[os] ?? os

const hashes = { md5: 'MD5', sha1: 'SHA-1', sha256: 'SHA-256', sha512: 'SHA-512', xxh3: 'XXH3' }
export const hashName = hash => hashes[hash] ?? hash

// parseRule returns {hash, modulus, from, to} or {prefix}. For any other rule it returns {}.
export function parseRule(rule) {
  const [, hash, modulus, from, to = from] = rule.match(/^(\w+) % (\d+) (?:==|in) (\d+)(?:\.\.(\d+))?$/) ?? []
  if (hash) return { hash, modulus: +modulus, from: +from, to: +to }
  return { prefix: rule.match(/^prefix "(.*)"$/)?.[1] }
}

// ruleInWords describes the keys that a rule claims.
export function ruleInWords(rule) {
  const { hash, modulus, from, to, prefix } = parseRule(rule)
  if (hash) return `keys whose ${residueInWords(hashName(hash), modulus, from, to)}`
  if (prefix !== undefined) return `keys that begin with ${prefix}`
  return rule.startsWith('otherwise') ? 'keys that no other node claims' : `keys that match ${rule}`
}

function residueInWords(name, modulus, from, to) {
  if (to > from) return `${name} modulo ${modulus} is ${from} to ${to}`
  if (modulus === 2) return `${name} is ${from === 0 ? 'even' : 'odd'}`
  if (from === 0) return `${name} is divisible by ${modulus}`
  return `${name} leaves ${from} when divided by ${modulus}`
}

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

// asText decodes bytes as UTF-8, or returns null if they are invalid.
export function asText(bytes) {
  try {
    return utf8.decode(bytes)
  } catch {
    return null
  }
}

const CONTROL = /[^\P{Cc}\n\t\r]/gu // other than tabs and line breaks
const CHARACTERS_PER_CONTROL = 8 // with more control characters, a value is taken for binary

export const hasControls = text => text.search(CONTROL) >= 0

// plainText is like asText, but also returns null if the text has many control characters.
export function plainText(bytes) {
  const text = asText(bytes)
  const controls = text?.match(CONTROL)?.length ?? 0
  return controls > Math.max(1, text?.length / CHARACTERS_PER_CONTROL) ? null : text
}

const ESCAPE = /\\u\{(1?[0-9a-f]|7f|[89][0-9a-f]|5c)\}/g // of a control character or a backslash

// escapeControls writes each control character as in \u{1b}, which is not an escape of JSON. It also escapes the
// backslash of text that looks like that, so unescapeControls restores any text.
export function escapeControls(text) {
  const escape = character => `\\u{${character.charCodeAt(0).toString(16)}}`
  return text.replace(ESCAPE, lookalike => escape('\\') + lookalike.slice(1)).replace(CONTROL, escape)
}

export const unescapeControls = text => text.replace(ESCAPE, (_, hex) => String.fromCharCode(parseInt(hex, 16)))

export const ESCAPED = 'control characters are written as in \\u{1b}'

export const sameBytes = (a, b) => a.length === b.length && a.every((byte, i) => byte === b[i])
export const startsWith = (key, prefix) => sameBytes(key.subarray(0, prefix.length), prefix)
export const fromBase64 = text => Uint8Array.from(atob(text), c => c.charCodeAt(0))
export const toBase64 = bytes => btoa(String.fromCharCode(...bytes))
export const toBytes = text => new TextEncoder().encode(text)
export const toHex = (bytes, between = '') => Array.from(bytes, b => b.toString(16).padStart(2, '0')).join(between)

// fromHex parses hexadecimal digits, with or without spaces. It returns null if they are invalid.
export function fromHex(text) {
  const digits = text.replace(/\s|^0x/g, '')
  if (!/^([0-9a-f]{2})+$/i.test(digits)) return null
  return Uint8Array.from(digits.match(/../g), pair => parseInt(pair, 16))
}

// keyOf returns the key of an API object, which has key64 instead of key if the key is not text.
export function keyOf({ key, key64 }) {
  if (key64 !== undefined) return fromBase64(key64)
  return key === undefined ? null : toBytes(key)
}

// legible escapes control characters and characters that change the text direction.
export function legible(text) {
  return text.replace(/[\p{Cc}\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]/gu, c =>
    ({ '\n': '\\n', '\t': '\\t', '\r': '\\r' })[c] ?? `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`)
}

export function keyText(bytes) {
  const text = asText(bytes)
  return text === null ? `0x${toHex(bytes)}` : legible(text)
}

// shortKey returns a key's text, with its middle cut out if it is too long.
export function shortKey(bytes, limit = 160) {
  const chars = [...keyText(bytes)]
  return chars.length > limit ? `${chars.slice(0, limit - 40).join('')} … ${chars.slice(-20).join('')}` : chars.join('')
}

// hexDump formats the first limit bytes as hexdump -C does.
export function hexDump(bytes, limit = 256) {
  const lines = []
  for (let at = 0; at < Math.min(bytes.length, limit); at += 16) {
    const row = bytes.subarray(at, Math.min(at + 16, limit))
    const text = String.fromCharCode(...row).replace(/[^ -~]/g, '.')
    lines.push(`${at.toString(16).padStart(4, '0')}  ${toHex(row, ' ').padEnd(47)}  ${text}`)
  }
  return lines.join('\n')
}

// The CSS class of each status, and a mark for users who cannot distinguish colours.
const looks = {
  stored: ['good', '✓'], found: ['good', '✓'], listed: ['good', '✓'],
  'not-stored': ['calm', '–'], left: ['calm', '…'], absent: ['calm', '∅'], deleted: ['calm', '∅'], unchanged: ['calm', '='], superseded: ['warn', '!'], busy: ['warn', '!'],
}
// inWords returns the label of a status. An owner that has left a write to another owner gets its copy later.
export const inWords = status => (status === 'left' ? 'later' : status)
export const look = (status, op) => looks[op === 'delete' && status === 'deleted' ? 'stored' : status] ?? ['bad', '✕']

// shownLogin returns a login of the API as people read it. To them, "unchecked" sounds like a fault.
export const shownLogin = login => login?.replace(' (unchecked)', ' (self-reported)')
