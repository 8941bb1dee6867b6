// The dialog that previews and confirms a restore. The node holds the previewed plan, and writes nothing else.

import * as api from './api.js'
import { textDiff } from './diff.js'
import { button, byId, el, keyName, setText } from './dom.js'
import { headline } from './outcome.js'
import { actionOf, historyFailure, partsOf, subject } from './recent.js'
import { date, fromBase64, keyOf, legible, listed, number, plainText, plural, span, toBase64 } from './words.js'

const DEFAULT_AGE = 600_000 // milliseconds, for a folder without recent changes
const TYPED = 400 // milliseconds after the last input before the preview follows
const MAX_SKEW = 5000 // milliseconds between two clocks that count as equal
const TONES = { recreate: 'good', change: 'warn', delete: 'bad' }
const NOUNS = { created: 'creation', changed: 'change', deleted: 'deletion' }
const SKIPPED = {
  unchanged: 'with the same value as then',
  newer: 'created since',
  spared: 'changed by other operations',
  expiring: 'with a TTL',
  expired: 'that would have expired by now',
}

const dialog = byId('restore')
const confirmButton = byId('restore-confirm')

// RestoreDialog calls on.wrote after a restore, and on.closed when it has closed.
export class RestoreDialog {
  #on
  #selection // returns the body of a request for a preview
  #request // the AbortController of the last such request
  #preview // the one that is shown, until it is confirmed
  #suggested = 0 // the time before a folder's last change, which is more precise than the input
  #consent = {} // overwrite or partial, once the user has chosen one for a transaction
  #applying = false
  #typing

  constructor(on) {
    this.#on = on
    confirmButton.addEventListener('click', () => this.#apply())
    byId('restore-again').addEventListener('click', () => this.#load())
    byId('restore-close').addEventListener('click', () => dialog.close())
    byId('restore-options').addEventListener('input', () => {
      this.#discard()
      this.#typing = setTimeout(() => this.#load(), TYPED)
    })
    dialog.addEventListener('cancel', event => this.#applying && event.preventDefault())
    dialog.addEventListener('close', () => {
      if (this.#applying) dialog.showModal() // browsers let a second Escape through
      if (dialog.open) return
      this.#discard()
      on.closed()
    })
    addEventListener('beforeunload', event => this.#applying && event.preventDefault())
  }

  // undo previews the reversal of a mistake, or of a single change.
  undo(change) {
    const field = change.changes ? 'mistake' : 'undo'
    this.#selection = () => ({ [field]: change, expiring: byId('restore-expiring').checked, ...this.#consent })
    byId('restore-options').classList.add('undo')
    const expiring = partsOf(change).some(part => part.expiring)
    byId('restore-options').hidden = change.count === 1 || expiring
    const ttl = expiring ? ' This includes keys with a TTL, which may be locks or revoked sessions.' : ''
    const partial = partsOf(change).some(part => part.partial)
      ? ' The change may have begun earlier. To undo all of it, look further back, or run dht undo.' : ''
    this.#open([`Undo the ${NOUNS[actionOf(change)]} of `, ...subject(change)],
      `Back to ${date(change.restore_to)}.${ttl}${partial}`)
    this.#load()
  }

  // folder previews a restore of prefix, at first to the time before its last change that was not routine.
  async folder(prefix) {
    const time = byId('restore-to')
    this.#suggested = 0
    this.#selection = () => ({
      prefix64: toBase64(prefix),
      to: time.valueAsNumber === localTime(this.#suggested) ? this.#suggested : new Date(time.value).getTime(),
      delete: byId('restore-delete').checked,
      expiring: byId('restore-expiring').checked,
    })

    time.value = ''
    byId('restore-delete').checked = false
    byId('restore-options').classList.remove('undo')
    byId('restore-options').hidden = false
    this.#open(['Restore ', prefix.length ? keyName(prefix) : 'all keys'], 'Nothing is written until you confirm.')

    const { signal } = this.#request
    const list = await api.recentChanges({ prefix }, signal).catch(() => null) // the preview reports errors
    if (signal.aborted) return
    this.#suggested = list?.changes.find(change => !change.steady)?.restore_to ?? Date.now() - DEFAULT_AGE
    time.valueAsNumber = localTime(this.#suggested)
    this.#load()
  }

  #open(title, note) {
    byId('restore-title').replaceChildren(...title)
    setText(byId('restore-note'), note)
    byId('restore-expiring').checked = false
    this.#consent = {}
    this.#discard()
    dialog.showModal()
  }

  // discard abandons the preview, so that it cannot be confirmed for another selection.
  #discard() {
    clearTimeout(this.#typing)
    this.#request?.abort()
    this.#request = new AbortController()
    this.#show([el('p', { class: 'quiet' }, 'Preparing the preview …')])
  }

// show replaces the dialog's body, and sets its buttons. Only a preview with an id has writes to confirm.
  #show(parts, { preview = null, retry = false } = {}) {
    this.#preview = preview
    byId('restore-body').replaceChildren(...parts.filter(Boolean))
    byId('restore-again').hidden = !retry
    byId('restore-options').disabled = this.#applying
    byId('restore-close').disabled = this.#applying
    setText(byId('restore-close'), preview?.id ? 'Cancel' : 'Close')
    confirmButton.hidden = !preview?.id
    if (!preview) return
    if (preview.expiring) byId('restore-options').hidden = false
    setText(confirmButton, confirmation(preview))
    confirmButton.classList.toggle('destructive', Boolean(preview.writes.delete))
  }

  async #load() {
    this.#discard()
    const { signal } = this.#request
    const selection = this.#selection()
    if ('to' in selection && !(selection.to > 0)) return this.#show([el('p', { class: 'quiet' }, 'Enter a date and a time.')])
    try {
      const preview = await api.previewRestore(selection, signal)
      const near = selection.to === this.#suggested ? [] : nearNotice(preview) // that time is meant to precede a change
      if (signal.aborted) return
      this.#show(preview.split ? this.#split(preview) : [...previewed(preview, selection), ...near], { preview })
    } catch (err) {
      if (!signal.aborted) this.#show([headline('bad', 'The preview failed'), ...historyFailure(err)], { retry: true })
    }
  }

  // split explains an undo that would revert only a part of a transaction, and offers previews of the alternatives.
  #split({ incomplete, split_changed: changed }) {
    const offer = (text, consent) => button(text, () => {
      this.#consent = { ...this.#consent, ...consent }
      this.#load()
    })
    return [
      headline('warn', 'This transaction cannot be undone whole'),
      el('p', { class: 'notice' }, legible(incomplete)),
      !changed && el('p', { class: 'hint' }, this.#consent.overwrite
        ? 'Undo the later transaction first.'
        : 'Start the nodes that are down, or undo it under Notable changes, for all keys.'),
      el('p', { class: 'choices' },
        changed && offer('Also revert the later changes…', { overwrite: true }),
        offer('Revert only a part…', { partial: true })),
    ]
  }

  async #apply() {
    const preview = this.#preview
    this.#applying = true
    this.#show([el('p', { class: 'quiet' }, `Writing ${plural(total(preview), 'key')}. Keep this page open …`)])
    try {
      const result = await api.applyRestore(preview.id)
      this.#applying = false
      this.#show(applied(preview, result), { retry: Boolean(result.error) })
    } catch (err) {
      this.#applying = false
      const refused = ['refused', 'busy', 'unreachable'].includes(err.code)
      const title = refused ? 'The restore did not start' : 'The restore may be incomplete'
      this.#show([headline('bad', title), ...historyFailure(err)], { retry: true })
    }
    byId('restore-close').focus()
    this.#on.wrote()
  }
}

// localTime converts Unix milliseconds to the valueAsNumber of a datetime-local input, in whole seconds.
const localTime = at => at - (at % 1000) - new Date(at).getTimezoneOffset() * 60_000

const total = ({ writes }) => Object.values(writes).reduce((sum, n) => sum + n, 0)

// confirmation names deletes explicitly, because "restore" sounds harmless.
function confirmation(preview) {
  const deletes = preview.writes.delete ?? 0
  const others = total(preview) - deletes
  if (!others) return `Delete ${plural(deletes, 'key')}`
  return `Restore ${plural(others, 'key')}${deletes ? `, delete ${number(deletes)}` : ''}`
}

function previewed(preview, { overwrite, partial }) {
  const { id, writes, steps, incomplete, skew } = preview
  const planned = Object.keys(TONES).filter(name => writes[name]).map(name => `${name} ${plural(writes[name], 'key')}`)
  const skipped = Object.keys(SKIPPED).filter(name => preview[name])
    .map(name => `${plural(preview[name], 'key')} ${SKIPPED[name]}`)
  const empty = !id && !skipped.length && !incomplete
  const nothing = incomplete ? 'Nothing can be restored right now.' : 'There is nothing to restore.'
  return [
    el('p', { class: 'headline' }, id ? `This will ${listed(planned)}.` : nothing),
    skipped.length && el('p', { class: 'hint' }, `Left alone: ${listed(skipped)}.`),
    id && overwrite && el('p', { class: 'notice' }, 'This discards the changes that others have made since.'),
    id && partial && el('p', { class: 'notice' }, 'This leaves a part of a transaction in place.'),
    empty && el('p', { class: 'hint' }, 'No such keys existed at that time, and none exist now.'),
    incomplete && el('p', { class: 'notice' }, `Some keys may not be restored: ${legible(incomplete)}`),
    incomplete && el('p', { class: 'hint' },
      'Start the nodes that are down, and try again. Or open such a key, and choose a value in its History.'),
    skew > MAX_SKEW && el('p', { class: 'notice' },
      `The node’s clock differs from this device’s by ${span(skew)}. Times here refer to the node’s clock.`),
    id && keyList(steps.map(stepRow), total(preview)),
  ]
}

// nearNotice warns of the keys that changed so close to the chosen time that their state then is unclear.
function nearNotice({ near, near_keys: keys }) {
  if (!near) return []
  const row = key => el('li', null, el('span', { class: 'chip warn' }, 'unclear'), keyName(keyOf(key)))
  return [
    el('p', { class: 'notice' }, `${plural(near, 'key')} changed within about a second of that time. This restore uses `
      + 'the state before that change. For the one after it, add three seconds, or choose a value in the key’s History.'),
    keyList(keys.map(row), near),
  ]
}

function stepRow(step) {
  const [current, restored] = [step.current64, step.restored64].map(value => plainText(fromBase64(value ?? '')))
  const comparable = current !== null && restored !== null && current !== restored
  return el('li', null, el('span', { class: `chip ${TONES[step.action]}` }, step.action), keyName(keyOf(step)),
    comparable && textDiff(current, restored))
}

function keyList(rows, count) {
  const rest = count > rows.length && el('li', { class: 'hint' }, `and ${number(count - rows.length)} more`)
  return el('ol', { class: 'steps', tabindex: 0, 'aria-label': 'Keys' }, rows, rest)
}

function applied(preview, { restored, conflicts, conflict_keys: keys = [], error }) {
  const planned = total(preview)
  const verb = preview.writes.delete === planned ? 'Deleted' : 'Restored'
  if (!error) return [headline('good', `${verb} ${plural(restored, 'key')}`)]
  const onlyConflicts = restored + conflicts === planned && !preview.incomplete
  const row = key => el('li', null, el('span', { class: 'chip warn' }, 'conflict'), keyName(keyOf(key)))
  return [
    headline('warn', `${verb} ${number(restored)} of ${plural(planned, 'key')}`),
    conflicts && el('p', { class: 'hint' }, `Left alone: ${plural(conflicts, 'key')} that changed after the preview.`),
    !onlyConflicts && el('p', { class: 'notice' }, legible(error)),
    conflicts && keyList(keys.map(row), conflicts),
  ]
}
