// The key box: put, get, delete, explain. It remembers what it has shown of a
// key, so that a put changes only what was seen.

import { remember } from './address.js'
import * as api from './api.js'
import { byId, keyName } from './dom.js'
import { choices, conflict, failed, got, headline, staged, tooLarge, wrote } from './outcome.js'
import { explanation } from './explanation.js'
import { asText, duration, fromHex, toBytes, toHex } from './words.js'

const UNDO_FOR = 10_000 // milliseconds
const MIN_VISIBLE = 100 // pixels of the outcome

// keyBox returns show, which opens a key, reveal and clear. It calls announce with each result, wrote after a write,
// and opened with the key of each request.
export function keyBox({ announce, wrote: changed, opened }) {
  const form = byId('box')
  const outcome = byId('outcome')
  let turn = 0 // of answers, only the last request's is shown
  let seen // {id, tag, expires, opaque} of the key seen last; no tag: nothing stands
  let filled = {} // {id, value, ttl}: what the page wrote into the box, of which key
  let upload // the bytes of a chosen file, which the next put stores instead of the text
  const welcome = [...outcome.children]
  const { placeholder } = form.value

  async function run(verb, act, key) {
    const mine = ++turn
    outcome.setAttribute('aria-busy', 'true')
    let parts
    try {
      key ??= readKey(form)
      remember(key)
      opened(key)
      parts = await act(key, () => mine === turn)
    } catch (err) {
      parts = failed(verb, err)
    }
    if (mine !== turn) return
    report(parts)
    if (verb !== 'get' && verb !== 'explain') changed()
  }

  function report(parts) {
    outcome.removeAttribute('aria-busy')
    outcome.replaceChildren(...parts)
    announce(parts[0].lastChild.textContent)
  }

  // attach shows a file in place of the text area. Without arguments it removes the file.
  function attach(name, bytes) {
    upload = bytes
    form.value.hidden = Boolean(bytes)
    byId('attached').hidden = !bytes
    byId('attached-name').textContent = name ?? ''
  }

  // choose prepares a file for the next put. Its name completes a key that is empty or ends with a slash.
  async function choose(file) {
    const mine = ++turn
    attach()
    if (file.size > api.MAX_VALUE) return report(tooLarge(file, api.MAX_VALUE))
    const bytes = await file.arrayBuffer().then(buffer => new Uint8Array(buffer), err => err)
    if (mine !== turn) return
    if (bytes instanceof Error) return report(failed('upload', bytes))
    if (byId('key-as').value === 'text' && /(^|\/)$/.test(form.key.value)) form.key.value += file.name
    unfill()
    attach(file.name, bytes)
    report(staged(file.name, bytes))
  }

  // see remembers what stands under a key: null is nothing.
  function see(key, found) {
    seen = { id: toHex(key), tag: found && `"${found.version}"`, expires: found?.expires }
  }

  // fill writes a value into the box, where it can be changed without loss: a text
  // area keeps nothing but text, and line breaks of one kind.
  function fill(key, { value, expires }) {
    const text = asText(value)
    attach()
    form.value.value = text ?? ''
    seen.opaque = form.value.value !== text
    if (seen.opaque) form.value.value = ''
    form.value.placeholder = seen.opaque ? 'not editable as text' : placeholder
    form.ttl.value = expires ? duration(expires - Date.now()) : ''
    filled = { id: toHex(key), value: form.value.value, ttl: form.ttl.value }
  }

  // unfill empties the box of another key's value, unless it was changed by hand.
  function unfill() {
    if (filled.id === undefined || filled.id === idOf(form)) return
    for (const name of ['value', 'ttl']) if (form[name].value === filled[name]) form[name].value = ''
    form.value.placeholder = placeholder
    filled = {}
  }

  async function get(key, current) {
    const [value, ttl] = [form.value.value, form.ttl.value]
    try {
      const found = await api.get(key)
      if (current()) {
        see(key, found)
        if (form.value.value === value && form.ttl.value === ttl) fill(key, found) // else somebody types
      }
      return got(key, found)
    } catch (err) {
      if (current() && err.code === 'not-found') {
        see(key, null)
        if (filled.id === toHex(key)) fill(key, { value: new Uint8Array() })
      }
      throw err
    }
  }

  async function put(key, current, condition = seen?.id === toHex(key) ? (seen.tag ? { match: seen.tag } : { none: true }) : {}) {
    const known = seen?.id === toHex(key) ? seen : {}
    const value = upload ?? toBytes(form.value.value)
    if (known.opaque && !upload && !value.length) throw new api.Failure('bad-request', 'the current value cannot be edited as text: type a new value or upload a file')
    const ttl = form.ttl.value.trim()
    const life = known.expires && filled.id === known.id && ttl === filled.ttl ? { expires: known.expires } : { ttl }
    try {
      const result = await api.put(key, value, life, condition)
      if (current()) {
        see(key, { version: result.version, expires: life.expires })
        if (value === upload) {
          attach()
          form.value.value = ''
          seen.opaque = true // or a second put would replace the file with the empty text area
        }
        filled = { id: toHex(key), value: form.value.value, ttl: form.ttl.value }
      }
      return wrote('put', key, result)
    } catch (err) {
      if (err.status === 412) return overtaken(key, value, current)
      if (err.status !== 409 || !Object.keys(condition).length) throw err
      return [...failed('put', err), choices({ 'Put unconditionally': () => run('put', (k, now) => put(k, now, {}), key) })]
    }
  }

  // overtaken shows a put's value beside what stands instead of what was seen.
  async function overtaken(key, mine, current) {
    const theirs = await standing(key)
    if (current()) see(key, theirs)
    if (theirs && toHex(theirs.value) === toHex(mine)) return got(key, theirs) // nothing is left to do
    const acts = { [theirs ? 'Overwrite with mine' : 'Put mine anyway']: () => run('put', put, key) }
    if (theirs) acts['Keep theirs'] = () => run('get', get, key)
    return conflict(key, mine, theirs, acts)
  }

  async function standing(key) {
    try {
      return await api.get(key)
    } catch (err) {
      if (err.code === 'not-found') return null
      throw err
    }
  }

  // remove deletes exactly what stands now, which can be put back.
  async function remove(key, current) {
    const old = await standing(key).catch(err => {
      if (err.code === 'corrupt') return null
      throw err
    })
    let result, undo = old
    try {
      result = await api.remove(key, old ? { match: `"${old.version}"` } : {})
    } catch (err) {
      if (err.status === 412) return conflict(key, null, await standing(key), { Delete: () => run('delete', remove, key) })
      if (err.status !== 409 || !old) throw err
      undo = null // several owners: it cannot be seen to that nobody wrote meanwhile
      result = await api.remove(key, {})
    }
    if (current()) see(key, null)
    const parts = wrote('delete', key, result)
    if (!undo || result.status !== 'deleted') return parts
    const button = choices({ Undo: () => run('undo', (k, now) => putBack(k, now, old), key) })
    setTimeout(() => button.remove(), UNDO_FOR)
    return [...parts, button]
  }

  // putBack undoes a delete, unless somebody wrote meanwhile.
  async function putBack(key, current, old) {
    if (old.expires && old.expires <= Date.now()) return [headline('calm', keyName(key), ' would have expired by now')]
    try {
      const result = await api.put(key, old.value, { expires: old.expires }, { none: true })
      if (current()) {
        see(key, { version: result.version, expires: old.expires })
        if (filled.id === toHex(key)) fill(key, old)
      }
      return wrote('put', key, result)
    } catch (err) {
      if (err.status !== 412) throw err
      return conflict(key, old.value, await standing(key), {})
    }
  }

  const acts = {
    get: () => run('get', get),
    put: () => run('put', put),
    delete: () => run('delete', remove),
    explain: () => run('explain', async key => explanation(key, await api.explain(key))),
  }
  for (const name of ['put', 'delete', 'explain']) byId(name).addEventListener('click', acts[name])
  byId('upload').addEventListener('click', () => form.file.click())
  form.file.addEventListener('change', () => {
    const [file] = form.file.files
    if (file) choose(file)
    form.file.value = '' // so that the same file can be chosen again
  })
  byId('detach').addEventListener('click', () => {
    attach()
    outcome.replaceChildren(...welcome)
    form.value.focus()
  })
  form.key.addEventListener('input', unfill)
  byId('key-as').addEventListener('input', unfill)
  form.addEventListener('submit', event => {
    event.preventDefault()
    acts.get()
  })
  form.addEventListener('keydown', event => {
    if (event.key !== 'Enter' || !(event.ctrlKey || event.metaKey || event.target === form.ttl)) return
    event.preventDefault()
    acts.put()
  })

  // show puts a key into the box, and shows its value.
  function show(key, { focus = true } = {}) {
    const text = asText(key)
    const plain = text !== null && !/[\r\n]/.test(text) // an <input> drops line breaks
    byId('key-as').value = plain ? 'text' : 'hex'
    byId('key').value = plain ? text : toHex(key)
    unfill()
    attach()
    acts.get()
    if (focus) outcome.focus({ preventScroll: true })
    reveal()
  }

  // reveal scrolls to the box if the outcome is out of sight, as it is on a phone.
  function reveal() {
    const { top } = outcome.getBoundingClientRect()
    if (top < 0 || top > innerHeight - MIN_VISIBLE) byId('box-title').scrollIntoView({ block: 'start' })
  }

  function clear() {
    turn++
    form.key.value = ''
    unfill()
    attach()
    opened(new Uint8Array())
    outcome.removeAttribute('aria-busy')
    outcome.replaceChildren(...welcome)
  }

  return { show, reveal, clear }
}

const bytesOf = form => (byId('key-as').value === 'hex' ? fromHex(form.key.value) : toBytes(form.key.value))

// idOf is which key stands in the box, for comparing.
const idOf = form => toHex(bytesOf(form) ?? [])

function readKey(form) {
  const key = bytesOf(form)
  if (key === null && form.key.value) throw new api.Failure('bad-request', 'a hex key needs an even number of the digits 0 to 9 and a to f')
  if (!key?.length) throw new api.Failure('bad-request', 'enter a key')
  return key
}
