// The list of recent changes. It takes a scan of the nodes' history, so it is loaded only on request.

import * as api from './api.js'
import { button, byId, el, keyName } from './dom.js'
import { Place } from './place.js'
import { date, fromBase64, legible, moment, plural, toBytes } from './words.js'

const FIRST_PAGE = { limit: 30, since: 0 }
const ROWS_OF_WRITE = 3 // a restore may create, change and delete keys
const MAX_LIMIT = 1000
const MIN_LOOKBACK = 600_000 // milliseconds that "Look further back" covers at least
const TYPED = 400 // milliseconds after the last keystroke before the filter applies
const TONES = { created: 'good', changed: 'warn', deleted: 'bad' }

// subject describes the keys of a change.
export function subject({ count, prefix64 = '' }) {
  const prefix = fromBase64(prefix64)
  if (count === 1) return [keyName(prefix)]
  return prefix.length ? [plural(count, 'key'), ' under ', keyName(prefix)] : [plural(count, 'key')]
}

// historyFailure explains why history cannot be read.
export function historyFailure(err) {
  const advice = 'To log in as an admin, open this page in a private window. The admin’s password is on the machine '
    + 'where dht init ran, in the file “login” beside the cluster file.'
  return [el('p', null, legible(err.message)), err.status === 403 ? el('p', { class: 'advice' }, advice) : '']
}

// RecentChanges calls on.show with a key, on.undo with a change, and on.restore with a prefix.
export class RecentChanges {
  #on
  #request // the AbortController of the last request
  #typing
  #range = FIRST_PAGE
  #place = new Place(byId('recent-scroll'))

  constructor(on) {
    this.#on = on
    byId('tab-browse').addEventListener('click', () => this.setVisible(false))
    byId('tab-recent').addEventListener('click', () => this.setVisible(true))
    byId('recent-restore').addEventListener('click', () => on.restore(toBytes(byId('recent-prefix').value)))
    byId('recent-filter').addEventListener('input', () => {
      this.#request?.abort()
      this.#range = FIRST_PAGE
      byId('recent-scroll').scrollTop = 0
      clearTimeout(this.#typing)
      this.#typing = setTimeout(() => this.load(), TYPED)
    })
    byId('recent-filter').addEventListener('submit', event => {
      event.preventDefault()
      this.load()
    })
  }

  // setVisible switches between this list and the key browser.
  setVisible(visible) {
    byId('recent').hidden = !visible
    byId('browser').hidden = visible
    byId('tab-recent').ariaPressed = visible
    byId('tab-browse').ariaPressed = !visible
    this.load()
  }

  // changed highlights the Refresh button.
  changed() {
    byId('recent-refresh').classList.add('main')
  }

  // refocus returns the focus to the row that opened a dialog.
  refocus() {
    this.#place.refocus()
  }

  // load fetches the list if it is visible, by default as far back as before.
  async load(range = this.#range) {
    clearTimeout(this.#typing)
    this.#request?.abort()
    if (byId('recent').hidden) return

    this.#request = new AbortController()
    const { signal } = this.#request
    const filter = { prefix: byId('recent-prefix').value, expiring: byId('recent-expiring').checked }
    byId('recent-refresh').classList.remove('main')
    const progress = byId('recent-note').querySelector('button') ?? byId('recent-note') // a button keeps its focus
    progress.replaceChildren('Loading …')

    try {
      const list = await api.recentChanges({ ...filter, ...range }, signal)
      this.#range = range
      this.#draw(list.changes.map(change => this.#row(change)), [...coverage(list), this.#more(list, range)])
    } catch (err) {
      if (!signal.aborted) this.#draw([], historyFailure(err))
    }
  }

  // wrote reloads the list after a write by this user, whose new rows must not push the last ones off.
  wrote() {
    this.load({ ...this.#range, limit: this.#range.limit + ROWS_OF_WRITE })
  }

  #draw(rows, note) {
    this.#place.keep(() => {
      byId('recent-list').replaceChildren(...rows)
      byId('recent-note').replaceChildren(...note)
    })
  }

  #row(change) {
    const { action, count, prefix64, end } = change
    const title = count === 1 ? button(subject(change), () => this.#on.show(fromBase64(prefix64)), 'key') : subject(change)
    const facts = [moment(end), change.steady && `repeatedly since ${moment(change.restore_to)}`,
      change.rewritten && !change.steady && 'several writes', change.expiring && 'with a TTL',
      change.partial && 'may have begun earlier']
    const id = [action, prefix64, change.expiring, change.steady || end].join() // routine work has no fixed end
    return el('li', { 'data-id': id, tabindex: -1 },
      el('span', { class: `chip ${change.steady ? '' : TONES[action]}` }, action),
      el('div', null, el('p', null, title), el('p', { class: 'hint' }, facts.filter(Boolean).join(' · '))),
      change.steady ? el('span', { class: 'hint' }, 'routine') : button('Undo…', () => this.#on.undo(change), 'small'))
  }

  #more({ more, bounded, since }, range) {
    if (more && range.limit >= MAX_LIMIT) return 'For older changes, enter a prefix or run dht history.'
    if (more) return button('Show older', () => this.load({ ...range, limit: range.limit * 2 }), 'small')
    const reachedStart = !bounded && since > range.since
    if (reachedStart) return ''
    const earlier = since - Math.max(MIN_LOOKBACK, 3 * (Date.now() - since))
    return button('Look further back', () => this.load({ ...range, since: earlier }), 'small')
  }
}

// coverage describes how complete a list is.
function coverage({ changes, more, since, silent = [], truncated = [] }) {
  const warning = text => el('p', { class: 'warn' }, legible(text))
  return [
    more ? '' : el('p', null, `No ${changes.length ? 'other ' : ''}changes found since ${date(since)}.`),
    ...silent.map(s => warning(`Not read from ${s.node}: ${s.code === 'owner-offline' ? 'it is down' : s.error}`)),
    ...truncated.map(s => warning(`Older changes on ${s.node} are missing: ${s.error}`)),
  ]
}
