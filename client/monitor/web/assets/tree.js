// The keys as a tree by "/" and ":". Each level is fetched when it is opened, a page at a time.

import { linkTo } from './address.js'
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
        const page = await this.#source(this.#after)
        this.searching = isShort(page, this.rows.size + page.keys.length, this.#wanted)
        this.#draw([page], { append: true })
      } while (this.searching && !this.#closed)
    })
  }

  // refresh fetches the rows of this level and the open ones below it again.
  async refresh() {
    await this.#fetch(async () => {
      const pages = []
      let after = new Uint8Array(), found = 0
      do {
        const page = await this.#source(after)
        pages.push(page)
        after = endOf(page) ?? after
        found += entriesOf(page).length
      } while (pages.at(-1).more && found < this.#wanted && !this.#closed)
      this.#draw(pages, { append: false })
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

  #draw(pages, { append }) {
    if (this.#closed) return

    // Reuse the rows that remain, so that their open levels stay.
    const before = this.rows
    this.rows = new Map(append ? before : [])
    for (const entry of pages.flatMap(entriesOf)) {
      const row = before.get(entry.id) ?? (entry.subtree ? this.#subtreeRow(entry) : this.#keyRow(entry))
      row.update?.(entry)
      row.sync()
      this.rows.set(entry.id, row)
    }
    for (const [id, row] of before) if (!this.rows.has(id)) row.level?.close()

    this.#after = pages.map(endOf).findLast(Boolean) ?? (append ? this.#after : new Uint8Array())
    this.more = pages.at(-1).more
    this.silent = [...append ? this.silent : [], ...pages.flatMap(page => page.silent ?? [])]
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

// entriesOf returns the keys and subtrees of a page in their order.
function entriesOf({ keys, prefixes = [] }) {
  return [...keys, ...prefixes.map(p => ({ ...p, subtree: true }))]
    .map(entry => ({ ...entry, id: toHex(keyOf(entry)) })).sort((a, b) => (a.id < b.id ? -1 : 1))
}

// endOf returns the key after which the next page begins, if page shows that.
function endOf(page) {
  const last = entriesOf(page).at(-1)
  return page.after ?? (last && keyOf(last))
}

// isShort reports whether a search has stopped before it has found the rows that are wanted.
const isShort = (page, found, wanted) => Boolean(page.after) && found < wanted
