// The editor of one value and its TTL. Bytes that a text area would alter are previewed instead, and kept as they are.

import { collectionTable, parseCollection } from './collection.js'
import { byId } from './dom.js'
import { pretty } from './json.js'
import { preview } from './outcome.js'
import { ESCAPED, duration, escapeControls, fromSpan, hasControls, plainText, toBytes, unescapeControls } from './words.js'

export class Editor {
  #area = byId('value')
  #ttl = byId('ttl')
  #bytes // the value, if it is not in the text area
  #newline
  #isEscaped = false // the text area shows control characters as escapes
  #asTable = false // the text is a collection, and a table is shown in its place
  #keyIsOther = false
  #ttlEdits = 0 // counts inputs, because a TTL that is typed again has the same text
  #saved // {text, bytes, newline, ttlEdits, ttl, expires} when last read or written
  #adopted // {expires} of the value that a conflict has shown

  constructor() {
    this.open()
    this.#ttl.addEventListener('input', () => this.#ttlEdits++)
    byId('box').addEventListener('input', () => this.#draw())
    byId('format').addEventListener('click', () => {
      this.#area.value = this.#shown(pretty(this.text))
      this.#draw()
    })
    byId('as-text').addEventListener('click', () => {
      this.value = new Uint8Array()
      this.#area.focus()
    })
    byId('as-table').addEventListener('click', () => this.#showTable(true))
    byId('as-json').addEventListener('click', () => {
      this.#showTable(false)
      this.#area.focus()
    })
    addEventListener('beforeunload', event => this.dirty && event.preventDefault())
  }

  // open replaces the contents with a stored value, or with nothing.
  open(found) {
    this.#setExpiry(found?.expires)
    this.value = found?.value ?? new Uint8Array()
    this.markSaved(this.snapshot(), found?.expires)
  }

  // text is what the text area stands for, with \n for each line ending.
  get text() {
    return this.#isEscaped ? unescapeControls(this.#area.value) : this.#area.value
  }

  #shown(text) {
    return this.#isEscaped ? escapeControls(text) : text
  }

  get value() {
    return this.#bytes ?? toBytes(this.text.replaceAll('\n', this.#newline))
  }

  set value(bytes) {
    const text = plainText(bytes)
    // A text area turns all line endings into \n, so they can be restored only if there is one kind.
    const newlines = [...new Set(text?.match(/\r\n?|\n/g))]
    this.#bytes = text === null || newlines.length > 1 ? bytes : undefined
    this.#newline = newlines[0] ?? '\n'
    this.#isEscaped = !this.#bytes && hasControls(text)
    this.#area.value = this.#bytes ? '' : this.#shown(text)

    const notes = [this.#newline === '\r\n' && 'CRLF', this.#isEscaped && ESCAPED].filter(Boolean)
    const [body, caption] = this.#bytes ? preview(bytes, 'Value') : ['', notes.join(', ')]
    byId('preview').replaceChildren(body)
    byId('value-kind').replaceChildren(newlines.length > 1 ? 'mixed line endings, read-only' : caption)
    this.#showTable(true)
  }

  #showTable(wanted) {
    const collection = wanted && parseCollection(this.text)
    this.#asTable = Boolean(collection)
    if (collection) byId('preview').replaceChildren(collectionTable(collection, 'Value'))
    this.#draw()
  }

  set readOnly(readOnly) {
    this.#area.readOnly = this.#ttl.readOnly = readOnly
  }

  // select shows the text, with a part of it selected.
  select(start, end) {
    this.#showTable(false)
    this.#area.focus()
    const position = at => this.#shown(this.text.slice(0, at)).length
    this.#area.setSelectionRange(position(start), position(end))
  }

  // expiry is the argument for api.put. A TTL that was not typed keeps its expiry time, even if that has passed.
  get expiry() {
    const ttl = this.#ttl.value.trim()
    if (/^(none|never)?$/i.test(ttl)) return {}
    const { expires } = this.#adopted ?? this.#saved
    return expires && !this.#hasTypedTTL(this.#saved) ? { expires } : { ttl: fromSpan(ttl) }
  }

  // adoptExpiry replaces the expiry time for the typed key, unless the user has typed a TTL. It reports whether it has.
  adoptExpiry(expires) {
    if (this.#hasTypedTTL(this.#saved)) return false
    this.#setExpiry(expires)
    this.#adopted = { expires }
    return true
  }

  // setExpiry shows the time that is left until expires, or no TTL.
  #setExpiry(expires) {
    this.#ttl.value = expires ? duration(expires - Date.now()) : ''
  }

  #hasTypedTTL(since) {
    return this.#ttlEdits !== since.ttlEdits && Boolean(this.#ttl.value || since.ttl)
  }

  // setKeyIsOther records whether the typed key differs from that of the saved value. Another key inherits a TTL only if
  // that was typed.
  setKeyIsOther(isOther) {
    this.#keyIsOther = isOther
    this.#adopted = undefined
    if (!this.#hasTypedTTL(this.#saved)) this.#ttl.value = isOther ? '' : this.#saved.ttl
    this.#draw()
  }

  snapshot() {
    return { text: this.#area.value, bytes: this.#bytes, newline: this.#newline, ttl: this.#ttl.value, ttlEdits: this.#ttlEdits }
  }

  changedSince(snapshot) {
    return this.#hasOtherValue(snapshot) || this.#hasTypedTTL(snapshot)
  }

  #hasOtherValue({ text, bytes, newline }) {
    return text !== this.#area.value || bytes !== this.#bytes || newline !== this.#newline
  }

  markSaved(snapshot, expires) {
    this.#saved = { ...snapshot, expires }
    this.#adopted = undefined
    this.#keyIsOther = false
    this.#draw()
  }

  get dirty() {
    return Boolean(this.#saved) && this.changedSince(this.#saved)
  }

  // isUnsaved is like dirty, but also holds for a value that was carried over from another key.
  get isUnsaved() {
    return this.dirty || (this.#keyIsOther && Boolean(this.#area.value || this.#bytes))
  }

  // mayDiscard reports whether the contents may be replaced. It asks the user about unsaved changes.
  mayDiscard() {
    return !this.dirty || confirm('Discard your unsaved changes?')
  }

  // mayReplaceValue is like mayDiscard, but ignores the TTL.
  mayReplaceValue() {
    return !this.#hasOtherValue(this.#saved) || this.mayDiscard()
  }

  #draw() {
    const { text } = this
    const collection = parseCollection(text)
    this.#area.hidden = Boolean(this.#bytes) || this.#asTable
    byId('preview').hidden = !this.#area.hidden
    byId('collection-kind').textContent = collection?.caption ?? ''
    byId('as-text').hidden = !this.#bytes
    byId('as-json').hidden = !this.#asTable
    byId('as-table').hidden = this.#asTable || !collection
    byId('format').hidden = this.#asTable || (pretty(text) ?? text).trim() === text.trim()
    byId('discard').hidden = byId('unsaved').hidden = !this.isUnsaved
  }
}
