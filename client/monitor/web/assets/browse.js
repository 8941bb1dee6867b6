// The key browser: a filter, the tree of keys, and a summary. Open levels follow changes.

import { arrows, byId, setOptions, setText } from './dom.js'
import { Level } from './tree.js'
import { number, plural, toBytes, toHex } from './words.js'

const TYPED = 250 // milliseconds after the last keystroke before the filter applies
const REST = 2000 // milliseconds between two refreshes
const REVEALED = 8 // levels that open by themselves to show the selected key
const SLASH = 0x2f

// browse returns nodes, which takes the current nodes; open, which lists one node's keys; select, which
// marks a key; and changed, to be called after a write. show is called with the key that the user chose.
export function browse({ show }) {
  const node = byId('browse-node')
  const prefix = byId('browse-prefix')
  const list = byId('browse-list')
  const note = byId('browse-note')
  const stops = arrows(list)
  const tree = { node: '', opened: new Set(), selected: '', drawn, failed }
  let root, known = [], typing, refreshing, busy = false
  let loading = false // until the first page arrives, the list is the previous one

  function drawn() {
    loading = false
    const silent = new Map(root.levels().flatMap(level => level.silent).map(s => [s.node, reason(s.node, s)]))
    say([...silent.values(), root.rows.size ? '' : nothing()].filter(Boolean).join(' '))
    summary()
    stops.refresh()
  }

  function failed(err, level) {
    if (loading) list.replaceChildren()
    if (!level.rows.size || err.code !== 'offline') say(reason(tree.node, err)) // the banner reports a lost connection
    loading = false
  }

  function nothing() {
    if (!tree.node && !root.prefix.length) return 'There are no keys yet. Put one.'
    return `No keys${root.prefix.length ? ' with this prefix' : ''}${tree.node ? ` on ${tree.node}` : ''}.`
  }

  function say(sentence) {
    note.hidden = !sentence
    setText(note, sentence)
  }

  function summary() {
    if (!root || loading) return
    const shown = list.querySelectorAll('.leaf').length
    const counted = known.filter(n => n.up && (!tree.node || n.name === tree.node))
    const total = counted.reduce((sum, n) => sum + n.keys, 0)
    const exact = !root.prefix.length && (tree.node || counted.every(n => n.copies === 1)) // copies would count twice
    const count = exact ? `${number(shown)} of ${plural(Math.max(total, shown), 'key')}` : plural(shown, 'key')
    const where = tree.node || (known.every(n => n.up) ? 'all nodes' : 'the nodes that are up')
    setText(byId('keys-sum'), `showing ${count} on ${where}`)
  }

  function start() {
    clearTimeout(typing)
    root?.close()
    tree.node = node.value
    root = new Level(tree, list, toBytes(prefix.value))
    loading = true
    root.load()
  }

  // refresh waits while the user is working in the list.
  async function refresh() {
    refreshing = undefined
    if (busy || document.hidden || list.contains(document.activeElement)) return changed()
    busy = true
    await root?.refresh()
    busy = false
  }

  function changed() {
    refreshing ??= setTimeout(refresh, REST)
  }

  byId('browse').addEventListener('submit', event => {
    event.preventDefault()
    start()
  })
  prefix.addEventListener('input', () => {
    clearTimeout(typing)
    typing = setTimeout(start, TYPED)
  })
  node.addEventListener('change', start)
  list.addEventListener('click', event => {
    const link = event.target.closest('a')
    if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return
    event.preventDefault()
    show(link.key)
  })
  return {
    changed,
    nodes(nodes) {
      known = nodes
      setOptions(node, nodes.map(n => n.name), 1)
      if (root) summary()
      else start()
    },
    open(name) {
      node.value = name
      prefix.value = ''
      start()
      byId('keys-title').scrollIntoView({ block: 'nearest' })
      node.focus({ preventScroll: true })
    },
    select(key) {
      tree.selected = toHex(key)
      const ends = [...key.keys()].filter(i => key[i] === SLASH).slice(0, REVEALED)
      for (const end of ends) tree.opened.add(toHex(key.subarray(0, end + 1)))
      root?.sync()
    },
  }
}

function reason(node, { code, error, message }) {
  if (code === 'owner-offline' && node) return `${node} is down: its keys can be listed when it is back.`
  return [node, error ?? message].filter(Boolean).join(': ')
}
