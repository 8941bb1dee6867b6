// The keys as a tree by "/" and ":". Each level is fetched when it is opened, a page at a time.

import { linkTo } from './address.js'
import * as api from './api.js'
import { el, setText } from './dom.js'
import { PAGE, children } from './listing.js'
import { bytes, date, keyOf, keyText, listed, toHex } from './words.js'

// Level shows in list the keys and subtrees directly below prefix, or those of another source. All levels share tree:
// {node, scope, opened: the hex prefixes to show open, selected: a hex key, drawn(), failed(err, level), restore(prefix)}.
export class Level {
  rows = new Map() // by hex key or prefix: {li, update(entry), level}
  silent = []
  more = false
  searching = false // a search has returned a short page, and continues
  error // of the last load
  #source
  #after = new Uint8Array()
  #turn = 0
  #closed = false
  #moreRow

  constructor(tree, list, prefix, depth = 0, source = children(tree, prefix)) {
    this.#source = source
    this.tree = tree
    this.list = list
    this.prefix = prefix
    this.depth = depth
    const button = el('button', { type: 'button', class: 'key', tabindex: -1 }, 'Show more')
    button.addEventListener('click', () => this.load(true))
    this.#moreRow = el('li', { class: 'more' }, this.#indented(el('div', { class: 'row' }, button)))
  }

  // load fetches the first page again, or appends the next one.
  async load(next = false) {
    const mine = ++this.#turn
    const current = () => mine === this.#turn && !this.#closed
    this.error = undefined
    const wanted = PAGE + (next ? this.rows.size : 0)
    try {
      do {
        const page = await this.#source(next ? this.#after : new Uint8Array())
        if (!current()) return
        const found = page.keys.length + (next ? this.rows.size : 0)
        this.searching = Boolean(page.after) && found < wanted
        this.#draw(page, next)
        next = true
      } while (this.searching)
    } catch (err) {
      if (!(err instanceof api.Failure)) throw err
      if (!current()) return
      this.searching = false
      this.error = err
      this.tree.failed(err, this)
    }
  }

  // close discards responses that are still in flight.
  close() {
    for (const level of this.levels()) level.#closed = true
  }

  // levels returns this level and the open ones below it.
  levels() {
    return [this, ...[...this.rows.values()].flatMap(row => row.level?.levels() ?? [])]
  }

  // refresh reloads the open levels, except those where the user has gone past the first page.
  async refresh() {
    for (const level of this.levels()) if (level.rows.size <= PAGE) await level.load()
  }

  // sync applies tree.opened and tree.selected.
  sync() {
    for (const level of this.levels()) for (const row of level.rows.values()) row.sync()
  }

  #draw({ keys, prefixes = [], more, silent = [], after }, next) {
    const entries = [...keys, ...prefixes.map(p => ({ ...p, subtree: true }))]
      .map(entry => ({ ...entry, id: toHex(keyOf(entry)) })).sort((a, b) => (a.id < b.id ? -1 : 1))

// Reuse the rows that remain, so that their open levels stay.
    const before = this.rows
    this.rows = new Map(next ? before : [])
    for (const entry of entries) {
      const row = before.get(entry.id) ?? (entry.subtree ? this.#subtreeRow(entry) : this.#keyRow(entry))
      row.update?.(entry)
      row.sync()
      this.rows.set(entry.id, row)
    }

    if (after) this.#after = after
    else if (entries.length) this.#after = keyOf(entries.at(-1))
    for (const [id, row] of before) if (!this.rows.has(id)) row.level?.close()
    this.more = more
    this.silent = next ? [...this.silent, ...silent] : silent

// Replace the elements only if they differ, and then restore the focus.
    const items = [...[...this.rows.values()].map(row => row.li), ...(more && !this.searching ? [this.#moreRow] : [])]
    if (items.length !== this.list.children.length || items.some((li, i) => li !== this.list.children[i])) {
      const focused = this.list.querySelector(':focus')
      this.list.replaceChildren(...items)
      if (this.#moreRow.contains(focused)) (items[before.size] ?? items.at(-1))?.querySelector('a, button').focus()
      else focused?.focus({ preventScroll: true })
    }
    this.tree.drawn()
  }

  #name(key) {
    return el('bdi', null, keyText(this.depth && key.length > this.prefix.length ? key.subarray(this.prefix.length) : key))
  }

  #indented(row) {
    row.style.setProperty('--depth', Math.min(this.depth, 8))
    return row
  }

  #keyRow(entry) {
    const key = keyOf(entry)
    const link = el('a', { class: 'key', href: linkTo(key), title: keyText(key), tabindex: -1 }, this.#name(key))
    link.key = key
    const facts = el('span', { class: 'hint' })
    return {
      li: el('li', { class: 'leaf' }, this.#indented(el('div', { class: 'row' }, link, facts))),
      sync: () => link.setAttribute('aria-current', entry.id === this.tree.selected),
      update: ({ bytes: size, nodes, node, expires }) => setText(facts, [bytes(size ?? 0),
        !this.tree.node && `on ${listed(nodes ?? [node])}`, expires && `expires ${date(expires)}`].filter(Boolean).join(' · ')),
    }
  }

  #subtreeRow(entry) {
    const { tree } = this
    const prefix = keyOf(entry)
    const button = this.#indented(el('button', { type: 'button', class: 'key row subtree', tabindex: -1 }, this.#name(prefix)))
    const label = `Restore ${keyText(prefix)}`
    const restore = el('button', { type: 'button', class: 'folder-action', tabindex: -1, 'aria-label': label }, 'Restore…')
    restore.addEventListener('click', () => tree.restore(prefix))
    const row = { li: el('li', { class: 'folder' }, button) }
    row.sync = () => {
      const open = tree.opened.has(entry.id)
      button.setAttribute('aria-expanded', open)
      if (open && !row.level) {
        if (!tree.scope.length) button.after(restore)
        row.level = new Level(tree, row.li.appendChild(el('ol')), prefix, this.depth + 1)
        row.level.load()
      } else if (!open && row.level) {
        row.level.close()
        row.level.list.remove()
        restore.remove()
        row.level = undefined
        tree.drawn()
      }
    }
    const setOpen = open => {
      tree.opened[open ? 'add' : 'delete'](entry.id)
      row.sync()
    }
    button.addEventListener('click', () => setOpen(!row.level))
    button.addEventListener('keydown', ({ key }) => /^Arrow(Left|Right)$/.test(key) && setOpen(key === 'ArrowRight'))
    return row
  }
}
