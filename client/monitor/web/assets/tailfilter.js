// The filter of the live tail. The node matches a subject pattern, with the code of dht monitor.

import * as api from './api.js'
import { byId, setOptions, setText } from './dom.js'
import { keyOf, keyText, legible } from './words.js'

const TYPED = 300 // milliseconds after the last keystroke before a pattern applies

const kinds = ['put', 'get', 'delete', 'update', 'commit', 'keys', 'up', 'down', 'drain', 'expire', 'merge', 'corrupt', 'repair', 'map', 'map-mismatch']

// TailFilter calls onChange when it selects other lines than before.
export class TailFilter {
  #pattern = byId('tail-subject')
  #text = byId('tail-text')
  #kind = byId('tail-op')
  #node = byId('tail-node')
  #subjects // the Set of those that match the pattern; undefined without a valid one
  #prefix // of the cluster's subjects
  #nodes = ''
  #typing
  #onChange

  constructor(onChange) {
    this.#onChange = onChange
    setOptions(this.#kind, kinds, 1)
    for (const input of [this.#text, this.#kind, this.#node]) input.addEventListener('input', onChange)
    this.#pattern.addEventListener('input', () => {
      clearTimeout(this.#typing)
      this.#typing = setTimeout(() => this.#applyPattern(), TYPED)
    })
  }

  // setNodes takes the names of the nodes, which are part of many subjects.
  setNodes(names) {
    if (names.join() === this.#nodes) return
    this.#nodes = names.join()
    setOptions(this.#node, names, 1)
    this.#applyPattern()
  }

  // wantsListings reports whether the user has asked for listings of keys. The web UI itself makes one after each
  // change.
  get wantsListings() {
    return this.#kind.value === 'keys' || this.#pattern.value.trim().endsWith('.keys')
  }

  matches(entry) {
    const { line } = entry
    if (!line.op && !line.event) return true // a gap or a note concerns every filter

    const [text, kind, node] = [this.#text.value.toLowerCase(), this.#kind.value, this.#node.value]
    return (!this.#subjects || subjectsOf(line, this.#prefix).some(subject => this.#subjects.has(subject)))
      && (!text || (entry.words ??= wordsOf(entry)).includes(text))
      && (!kind || (line.op ?? line.event) === kind)
      && (!node || line.node === node || (line.answers ?? []).some(a => a.node === node && a.status !== 'not-stored'))
  }

  async #applyPattern() {
    const typed = this.#pattern.value
    const { pattern, subjects, message = '' } = await api.subjects(typed.trim()).catch(err => err)
    if (typed !== this.#pattern.value) return

    const isSet = typed.trim() !== ''
    const before = this.#subjects
    this.#subjects = isSet && subjects ? new Set(subjects) : undefined
    this.#prefix = subjects?.[0]?.split('.')[0]
    if (!isSet && pattern) this.#pattern.placeholder = `Subject: ${pattern}`

    const problem = isSet && message ? `Not filtered by subject: ${legible(message.replace(/^bad request: /, ''))}` : ''
    this.#pattern.ariaInvalid = Boolean(problem)
    setText(byId('tail-problem'), problem)
    if (before || this.#subjects) this.#onChange()
  }
}

// subjectsOf returns the subjects of the messages that a line stands for: a request, its answers, and the changes that
// they report.
function subjectsOf({ subject, op, event, node, answers = [] }, prefix) {
  const eventSubject = (source, type) => `${prefix}.event.${source}.${type}`
  if (event) return [eventSubject(node, event)]

  const changes = op === 'get' ? {} : { stored: 'put', deleted: 'delete' }
  const given = answers.filter(a => a.status !== 'silent')
  return [subject, ...given.flatMap(a => ['answer', changes[a.status]].filter(Boolean).map(type => eventSubject(a.node, type)))]
}

// wordsOf returns the text that the filter searches.
function wordsOf({ line, key }) {
  const answers = (line.answers ?? []).map(a => `${a.node} ${a.status} ${a.detail ?? ''}`)
  const changes = (line.commit?.changes ?? []).map(change => `${change.status} ${keyText(keyOf(change))}`)
  const words = [key && keyText(key), line.subject, line.op, line.event, line.node, line.cause, line.detail, line.commit?.name, ...answers, ...changes]
  return words.filter(Boolean).join(' ').toLowerCase()
}
