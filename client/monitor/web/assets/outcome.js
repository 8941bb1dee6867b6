// Elements that describe the outcome of a request in the key box.

import { linkTo } from './address.js'
import { collectionTable, parseCollection } from './collection.js'
import { textDiff } from './diff.js'
import { button, el, keyName, setText } from './dom.js'
import { drawImage, imageFormat } from './image.js'
import { coloured, pretty } from './json.js'
import { ESCAPED, date, escapeControls, hasControls, hexDump, inAll, inWords, keyText, legible, listed, look, plainText, plural, span, whenWritten } from './words.js'

// The tone, headline and advice for each error code.
const failures = {
  'owner-offline': ['bad', 'This key is offline', 'Nothing was done. The data is not lost: the key is available again when enough of its owners are back.'],
  unknown: ['warn', 'The outcome is not known', 'No reply arrived in time, so the write may or may not have been applied. Get the key to find out.'],
  unreachable: ['bad', 'No node responds', 'The node that serves the web UI is disconnected from the bus.'],
  offline: ['bad', 'Not sent', 'Try again when the header shows “live”.'],
  'no-answer': ['bad', 'No answer', 'Nothing was changed. Try again.'],
  superseded: ['warn', 'A newer version exists', 'Another client wrote this key in the meantime, and its value was kept.'],
  corrupt: ['bad', 'The value is damaged on the owner’s disk', 'Run dht fsck on that node to locate the damage.'],
  readonly: ['bad', 'The owner has a full disk', 'Nothing was done. Reads still work. Free some disk space to write again.'],
  busy: ['warn', 'The node is busy', 'Nothing was done. Try again in a moment.'],
  'bad-request': ['warn', 'Invalid request', 'Nothing was done.'],
  'too-large': ['warn', 'Too large', 'A key can be at most 1,024 bytes, and a value just under 1 MiB.'],
}

const marks = { good: '✓', calm: '∅', warn: '!', bad: '✕' }

// headline returns the first line of an outcome. tone is a key of marks.
export const headline = (tone, ...text) => el('p', { class: 'headline' }, el('b', { class: tone, 'aria-hidden': true }, marks[tone]), el('span', null, text))

// factsLine returns a line of details, without those that are empty.
const factsLine = (...facts) => el('p', { class: 'hint facts' }, facts.filter(Boolean).map(fact => el('span', null, fact)))

// choices returns a row of buttons. acts maps each label to its action.
export const choices = acts => el('p', { class: 'choices' }, Object.entries(acts).map(([name, act]) => button(name, act)))

// failed describes the error of a request. verb names the request, such as put.
export function failed(verb, err) {
  const [tone, title, advice] = failures[err.code] ?? ['bad', verb === 'history' ? 'History is not available' : `The ${verb} failed`, '']
  return [
    headline(tone, title),
    el('p', { class: 'advice' }, advice),
    el('p', { class: 'hint verbatim' }, legible(err.message)),
  ]
}

// wrote describes the result of a put or a delete, with the answer of each node. expires is that of a stored value.
export function wrote(verb, key, result, expires) {
  const nodes = listed(result.answers.filter(a => a.status === result.status).map(a => a.node))
  const sentence = {
    stored: [keyName(key), ` is stored on ${nodes}`],
    deleted: [keyName(key), ` is deleted from ${nodes}`],
    absent: ['Nothing to delete: ', keyName(key), ' does not exist'],
  }[result.status] ?? [`The ${verb} of `, keyName(key), `: ${result.status}`]
  return [
    headline(look(result.status, verb)[0], ...sentence),
    el('p', { class: 'chips' }, result.answers.map(a => writeChip(a, verb))),
    factsLine(expires && expiry(expires), result.version && `version ${result.version}`),
  ]
}

// writeChip is the answerChip for a write. A silent node with a reason was too far away to wait for, and has not failed.
function writeChip(answer, verb) {
  if (answer.status === 'silent' && answer.reason) {
    return el('span', { class: 'chip calm' }, el('b', null, answer.node), el('span', null, answer.reason))
  }
  return answerChip(answer, verb, answer.reason ?? answer.error)
}

// answerChip summarizes a node's answer to op, with an optional note.
export function answerChip({ node, status, reason, error, detail }, op, note) {
  const [tone, mark] = look(status, op)
  return el('span', { class: `chip ${tone} ${status}`, title: reason ?? error ?? detail },
    el('span', { 'aria-hidden': true }, mark), el('b', null, node), el('span', { class: 'word' }, inWords(status)), note && el('span', null, note))
}

// hasExpired reports whether a value that the user has seen is past its expiry time.
export const hasExpired = seen => seen?.expires > 0 && seen.expires <= Date.now()

const expiryText = at => (at > Date.now() ? `expires in ${span(at - Date.now())}, ${date(at)}` : `expired ${date(at)}`)
const expiry = at => el('span', { 'data-expires': at }, expiryText(at))

export const expired = (key, seen) => [headline('calm', keyName(key), ' has expired'), factsLine(expiry(seen.expires))]

// refreshExpiries updates the time that remains, wherever it is shown.
export function refreshExpiries() {
  for (const element of document.querySelectorAll('[data-expires]')) setText(element, expiryText(Number(element.getAttribute('data-expires'))))
}

let downloadURL = '' // of the last value that was found; a link to the node could not carry the login

// got describes the result of a get. found is null if the key does not exist. seen is the value that it had before.
export function got(key, found, copies, seen) {
  if (!found && hasExpired(seen)) return expired(key, seen)
  if (!found) {
    return [headline('calm', 'Nothing is stored under this key'), factsLine(el('span', { class: 'restores' }, 'If it was deleted, History lists its earlier values.'))]
  }
  const facts = describe(found)
  URL.revokeObjectURL(downloadURL)
  downloadURL = URL.createObjectURL(new Blob([found.value], { type: 'application/octet-stream' }))
  const download = el('a', { id: 'download', href: downloadURL, download: keyText(key).split('/').findLast(Boolean) ?? 'value' }, 'Download')
  facts.append(el('span', { class: 'actions' }, el('a', { id: 'key-link', href: linkTo(key) }, 'Link'), download))
  return [headline('good', keyName(key), origin(found.node, copies)), facts]
}

// origin describes where a value came from. At several copies, node is only one of its owners.
function origin(node, copies) {
  if (!node) return ' was found'
  return copies === 1 ? ` is on ${node}` : ` was found. The cluster keeps ${inAll(copies)}`
}

// staged describes what Put will do with an uploaded file. current is the value that it would replace, if any.
export const staged = (name, key, current) => [headline(current ? 'warn' : 'calm', el('bdi', { class: 'key' }, legible(name)),
  ' is not stored yet. Put ', current ? 'replaces the value of ' : 'creates the key ', keyName(key))]

// carried describes an editor that still holds the value of another key than the typed one.
export const carried = ({ key, found }) => [headline('calm', 'The editor holds the value of ', keyName(key), found.expires ? ', without its TTL' : ''),
  el('p', { class: 'advice' }, 'Get reads the key that you have typed. ', el('span', { class: 'writes' }, 'Put stores this value under it.'))]

// malformed describes the mistake in the text of a collection. title names its type.
export function malformed(title, text, { message, start, end }) {
  const lines = text.slice(0, start).split('\n')
  const [before, after] = [lines.at(-1), text.slice(end).split('\n', 1)[0]]
  return [
    headline('warn', `This is not a valid ${title}. Nothing was done`),
    el('p', { class: 'advice' }, `Line ${lines.length}, column ${before.length + 1}: ${message}. Stored as it is, the key would stop working for Redis clients.`),
    el('pre', { class: 'value' }, legible(before.slice(-60)), el('mark', null, legible(text.slice(start, end).slice(0, 60)) || ' '), legible(after.slice(0, 60))),
  ]
}

// overfull describes a collection whose size in bytes exceeds limit. title names its type.
export const overfull = (title, size, limit) => [
  headline('warn', `This ${title} is too large for Redis clients. Nothing was done`),
  el('p', { class: 'advice' }, `It has ${plural(size, 'byte')}. Over ${plural(limit, 'byte')}, they can still read it, but can add nothing.`),
]

// recorded describes how complete a key's history is.
export const recorded = (key, { revisions, more, since, silent = [] }) => [
  headline(silent.length ? 'warn' : 'good', more && 'The last ', plural(revisions.length, 'version'), ' of ', keyName(key)),
  factsLine(since && `History reaches back to ${date(since)}`, ...silent.map(s => `Not read from ${s.node}: ${s.code === 'owner-offline' ? 'it is down' : legible(s.error)}`)),
]

// tooLarge describes a file that exceeds the limit of a value, in bytes.
export const tooLarge = ({ name, size }, limit) => [
  headline('warn', el('bdi', { class: 'key' }, legible(name)), ' is too large'),
  el('p', { class: 'advice' }, `The file has ${plural(size, 'byte')}, and a value can have at most ${plural(limit, 'byte')}. Nothing was sent.`),
]

// image returns a preview and its caption. Both are filled in once the image is decoded.
function image(bytes, format, label) {
  const [body, caption] = [el('div', { class: 'value image' }), el('span', null, `${format} image`)]
  drawImage(bytes, label).then(({ canvas, width, height }) => {
    body.append(canvas)
    caption.append(`, ${width} × ${height}`)
  }, () => {
    body.replaceWith(dump(bytes, label))
    caption.append(' that cannot be decoded, shown in hex')
  })
  return [body, caption]
}

const dump = (bytes, label) => el('pre', { class: 'value dump', tabindex: 0, 'aria-label': label }, hexDump(bytes))

// preview returns an element that shows bytes, and a caption.
export function preview(bytes, label) {
  if (!bytes.length) return [el('p', { class: 'quiet' }, 'The value is empty.')]
  const text = plainText(bytes)
  if (text !== null) {
    const collection = parseCollection(text)
    if (collection) return [collectionTable(collection, label), collection.caption]
    const json = pretty(text)
    const shown = hasControls(text) ? escapeControls(json ?? text) : json ?? text
    const body = el('pre', { class: 'value', tabindex: 0, 'aria-label': label }, json === null ? shown : coloured(shown))
    const notes = [json !== null && (json === text ? 'JSON' : 'JSON, formatted'), hasControls(text) && ESCAPED]
    return [body, notes.filter(Boolean).join(', ')]
  }
  const format = imageFormat(bytes)
  if (format) return image(bytes, format, label)
  return [dump(bytes, label), `binary, ${bytes.length > 256 ? 'the first 256 bytes ' : ''}shown in hex`]
}

// value returns a preview of a value, and its description.
export function value(found, label = 'Value') {
  const [body, caption] = preview(found.value, label)
  return [body, describe(found, caption)]
}

// describe returns the size of a value, its caption, and when it was written and expires.
const describe = ({ value: bytes, version, expires }, caption) => factsLine(
  plural(bytes.length, 'byte'),
  caption,
  version && whenWritten(version),
  expires && expiry(+expires))

// conflict shows the user's value next to the one that another client has stored meanwhile. theirs is null if the key
// is gone. mine is null for a delete. acts is as for choices. seen is the value that the user has read: null if there
// was none, and undefined if the user had not opened the key.
export function conflict(key, mine, theirs, acts, seen) {
  const side = (title, parts) => el('div', { role: 'group', 'aria-label': title }, el('h3', null, title), parts)
  const texts = mine && theirs ? [theirs.value, mine].map(plainText) : []
  const differ = texts.length && !texts.includes(null) && texts[0] !== texts[1]
  return [
    headline('warn', ...conflictCause(key, theirs, seen), '. Nothing was done'),
    differ ? el('div', { class: 'difference', role: 'region', 'aria-label': 'Difference', tabindex: 0 }, el('p', { class: 'hint' }, '− theirs, + yours'), textDiff(...texts)) : '',
    el('div', { class: 'versus' },
      mine && side('Yours', value({ value: mine }, 'Your value')),
      theirs && side('Theirs', value(theirs, 'Their value'))),
    choices(acts),
  ]
}

// keptExpiry says when a value will expire that replaces theirs, which may be null.
export function keptExpiry(theirs) {
  const effect = theirs?.expires ? 'keeps their expiry time' : 'does not expire'
  return el('p', { class: 'advice' }, `Unless you change the TTL, your value ${effect}.`)
}

function conflictCause(key, theirs, seen) {
  if (seen === undefined && theirs) return [keyName(key), ' already exists']
  if (!theirs && hasExpired(seen)) return [keyName(key), ' has expired since you read it']
  if (seen === null && theirs) return ['Another client has created ', keyName(key), ' since you found it absent']
  return ['Another client has ', theirs ? 'changed ' : 'deleted ', keyName(key), ' since you read it']
}
