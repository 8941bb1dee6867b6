// The keys as a tree by "/" and ":". Each level is fetched when it is opened, a page at a time.

import { linkTo } from './address.js'
import { el, setText } from './dom.js'
import { PAGE, children } from './listing.js'
import { bytes, date, keyOf, keyText, listed, toHex } from './words.js'

const MAX_GROWTH = 1000 // rows that new keys may add to a level before its last ones are dropped

// Level shows in list the keys and subtrees directly below prefix, or those of another source. All levels share tree:
// {node, scope, opened: the hex prefixes to show open, selected: a hex key, drawn(), failed(err, level), restore(prefix),
// untilPointerRests()}.
export class Level {
  rows = new Map() // by hex key or prefix: {li, update(entry), level}
  silent = []
  more = false
  searching = false // a search has returned a short page, and continues
  error // of the last load
  #source
  #after = new Uint8Array()
  #wanted = PAGE // rows
  #loading = Promise.resolve() // the last load; they run one at a time
  #closed = false
  #moreRow

  constructor(tree, list, prefix, depth = 0, source = children(tree, prefix)) {
    this.#source = source
    this.tree = tree
    this.list = list
    this.prefix = prefix
    this.depth = depth
    const button = el('button', { type: 'button', class: 'key', tabindex: -1 }, 'Show more')
    button.addEventListener('click', () => {
      this.#wanted = this.rows.size + PAGE
      this.load()
    })
    this.#moreRow = el('li', { class: 'more' }, this.#indented(el('div', { class: 'row' }, button)))
  }

  // load appends pages until the level has as many rows as the user wants.
  load() {
    return this.#fetch(async () => {
      do {
        const page = read(await this.#source(this.#after), this.#after)
        this.searching = page.more && this.rows.size + page.entries.length < this.#wanted && page.isOfSearch
        this.#draw(page, { append: true })
      } while (this.searching && !this.#closed)
    })
  }

  // refresh fetches the rows of this level and the open ones below it again. It goes at least as far as before, so that
  // new keys do not push those off the end that the user is reading.
  async refresh() {
    await this.#fetch(async () => {
      const reached = toHex(this.#after)
      const isNeeded = (id, position) => position < this.#wanted || (id <= reached && position < this.#wanted + MAX_GROWTH)
      const all = { entries: [], silent: [], after: new Uint8Array(), more: true }
      while (all.more && !this.#closed && (toHex(all.after) < reached || all.entries.length < this.#wanted)) {
        const page = read(await this.#source(all.after), all.after)
        Object.assign(all, page, { entries: [...all.entries, ...page.entries], silent: [...all.silent, ...page.silent] })
        if (all.entries.length > this.#wanted + MAX_GROWTH) break
      }

      const entries = all.entries.filter(({ id }, position) => isNeeded(id, position))
      const isCut = entries.length < all.entries.length
      await this.tree.untilPointerRests()
      this.#draw(isCut ? { ...all, entries, more: true, after: keyOf(entries.at(-1)) } : all, { append: false })
    })

    for (const { level } of this.rows.values()) await level?.refresh()
  }

  // fetch runs work after the earlier loads, and reports its failure.
  #fetch(work) {
    this.#loading = this.#loading.then(async () => {
      try {
        if (!this.#closed) await work()
      } catch (err) {
        this.searching = false
        this.error = err
        if (!this.#closed) this.tree.failed(err, this)
      }
    })
    return this.#loading
  }

  // close discards responses that are still in flight.
  close() {
    for (const level of this.levels()) level.#closed = true
  }

  // clear removes the rows, which may no longer be true.
  clear() {
    for (const row of this.rows.values()) row.level?.close()
    this.rows = new Map()
    this.#after = new Uint8Array()
    this.list.replaceChildren()
  }

  // levels returns this level and the open ones below it.
  levels() {
    return [this, ...[...this.rows.values()].flatMap(row => row.level?.levels() ?? [])]
  }

  // sync applies tree.opened and tree.selected.
  sync() {
    for (const level of this.levels()) for (const row of level.rows.values()) row.sync()
  }

  #draw({ entries, silent, after, more }, { append }) {
    if (this.#closed) return

    // Reuse the rows that remain, so that their open levels stay.
    const before = this.rows
    this.rows = new Map(append ? before : [])
    for (const entry of entries) {
      const row = before.get(entry.id) ?? (entry.subtree ? this.#subtreeRow(entry) : this.#keyRow(entry))
      row.update?.(entry)
      row.sync()
      this.rows.set(entry.id, row)
    }
    for (const [id, row] of before) if (!this.rows.has(id)) row.level?.close()

    this.#after = after
    this.more = more
    this.silent = append ? [...this.silent, ...silent] : silent
    this.error = undefined
    this.#show([...[...this.rows.values()].map(row => row.li), ...this.more && !this.searching ? [this.#moreRow] : []], append)
    this.tree.drawn()
  }

  // show makes items the children of the list. It leaves alone those that stay, so that they keep their place on the
  // screen and the focus. From one that goes, the focus moves to the item in its position.
  #show(items, append) {
    const shown = [...this.list.children]
    const position = shown.findIndex(li => li.contains(document.activeElement))
    const staying = new Set(items)
    for (const li of shown) if (!staying.has(li)) li.remove()

    let next = this.list.firstElementChild
    for (const li of items) {
      if (li === next) next = li.nextElementSibling
      else this.list.insertBefore(li, next)
    }

    const hasAskedForMore = append && shown[position] === this.#moreRow
    if (position >= 0 && (hasAskedForMore || !staying.has(shown[position]))) {
      (items[position] ?? items.at(-1))?.querySelector('a, button').focus({ preventScroll: !hasAskedForMore })
    }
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
    const restore = el('button', { type: 'button', class: 'folder-action restores', tabindex: -1, 'aria-label': label }, 'Restore…')
    restore.addEventListener('click', () => tree.restore(prefix))
    const row = { li: el('li', { class: 'folder' }, button) }
    row.sync = () => {
      const open = tree.opened.has(entry.id)
      button.setAttribute('aria-expanded', open)
      if (open && !row.level) {
        button.after(restore)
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

// read returns the keys and subtrees of a page in their order, and the key after which the next page begins. start is
// the key after which this one has begun.
function read({ keys, prefixes = [], silent = [], more, after }, start) {
  const entries = [...keys, ...prefixes.map(p => ({ ...p, subtree: true }))]
    .map(entry => ({ ...entry, id: toHex(keyOf(entry)) })).sort((a, b) => (a.id < b.id ? -1 : 1))
  return { entries, silent, more, after: after ?? (entries.length ? keyOf(entries.at(-1)) : start), isOfSearch: Boolean(after) }
}
