// The key browser: a search, the tree of keys, and a summary. It is stale whenever a key or the set of nodes that
// answer may have changed, and is then fetched again as far as the user has opened it.

import { arrows, byId, setOptions, setText } from './dom.js'
import { totalKeys } from './holdings.js'
import { DELIMITERS, matches } from './listing.js'
import { Refresher } from './refresher.js'
import { Level } from './tree.js'
import { legible, listed, plural, timeOfDay, toBytes, toHex } from './words.js'

const TYPED = 250 // milliseconds after the last keystroke before the filter applies
const AIMING = 1000 // milliseconds after the pointer has moved in which the user may be about to click
const REVEALED = 8 // levels that open by themselves to show the selected key

// browse creates the key browser. It calls show with the key that the user chose, and restore with a folder. It returns
// these functions: nodes takes the current nodes, open lists one node's keys, select marks a key, restart lists the
// keys anew, and invalidate is as for a Refresher.
export function browse({ show, restore }) {
  const node = byId('browse-node')
  const prefix = byId('browse-prefix')
  const list = byId('browse-list')
  const note = byId('browse-note')
  const matchList = byId('browse-matches')
  const lists = byId('browse-scroll')
  const stops = arrows(lists)
// tree is the state that all levels share; see Level in tree.js.
  const tree = { node: '', scope: [], opened: new Set(), selected: '', drawn, failed, restore, untilPointerRests: watchPointer(lists) }
  const refresher = new Refresher(refresh, summary)
  let root, known = [], typing
  let search // the level of the keys that contain the text elsewhere than at their start
  let copies
  let loading = false // until the first page arrives, the list is the previous one

// drawn updates the note and the summary after a level has drawn a page. A silent node is one that was not listed.
  function drawn() {
    loading = false
    const levels = [...root.levels(), ...search?.levels() ?? []]
    const missing = missingKeys(levels.flatMap(level => level.silent))
    const isEmpty = !levels.some(level => level.rows.size)
    const failure = levels.find(level => level.error && level.error.code !== 'offline')?.error
    if (levels.some(lacksRunningNode)) refresher.invalidate()
    showNote((failure && reason(tree.node, failure)) || missing || (isEmpty ? nothing() : ''))
    summary()
    stops.refresh()
  }

  function failed(err, level) {
    if (!level.rows.size || err.code !== 'offline') showNote(reason(tree.node, err)) // the banner reports a lost connection
    if (err.code !== 'offline' || loading) level.clear()
    if (isTemporary(err)) refresher.invalidate()
    loading = false
  }

  function nothing() {
    if (search?.searching) return 'Searching …'
    if (!tree.node && !root.prefix.length) return 'There are no keys yet. Put one.'
    return `No keys${tree.node ? ` on ${tree.node}` : ''}${search ? ' contain this text' : ''}.`
  }

  function showNote(sentence) {
    note.hidden = !sentence
    setText(note, sentence)
  }

  function summary() {
    if (!root || loading) return
    const { outdatedSince } = refresher
    const parts = [search ? searchSummary() : total(), outdatedSince && `listed at ${timeOfDay(outdatedSince)}`]
    setText(byId('keys-sum'), parts.filter(Boolean).join(' · '))
  }

  function searchSummary() {
    if (search.error) return 'the search did not finish'
    if (search.searching) return 'searching …'
    const keys = lists.querySelectorAll('.keys > .leaf').length
    const folders = root.rows.size + search.rows.size - keys
    const counts = [folders && plural(folders, 'folder'), keys && plural(keys, 'key')].filter(Boolean)
    return `found ${listed(counts) || 'nothing'}${root.more || search.more ? ' so far' : ''}`
  }

  function total() {
    if (!known.length) return ''
    if (tree.scope.length) return `your keys, under ${listed(tree.scope.map(legible))}`
    if (!tree.node) return totalKeys(known, copies)
    const chosen = known.find(n => n.name === tree.node)
    return chosen?.up ? `${plural(chosen.keys, 'key')} on ${chosen.name}` : ''
  }

// start lists the keys anew, for the chosen node and the typed text.
  function start() {
    clearTimeout(typing)
    root?.close()
    tree.node = node.value
    root = new Level(tree, list, toBytes(prefix.value))
    loading = true
    root.load()
    startSearch()
    refresher.reset()
  }

  function startSearch() {
    search?.close()
    search = undefined
    matchList.replaceChildren()
    if (!root?.prefix.length) return
    search = new Level(tree, matchList, root.prefix, 0, matches(tree, root.prefix))
    search.searching = true
    search.load()
  }

  // lacksRunningNode reports whether a node is up, but has not answered, as just after its start.
  const lacksRunningNode = level => level.silent.some(({ node: name }) => known.some(n => n.name === name && n.up))

  async function refresh() {
    await root?.refresh()
    await search?.refresh()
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
  lists.addEventListener('click', event => {
    const link = event.target.closest('a')
    if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return
    event.preventDefault()
    show(link.key)
  })

  return {
    invalidate: options => refresher.invalidate(options),
    restart: start,
    nodes(nodes, copiesOfKey, scope) {
      copies = copiesOfKey
      tree.scope = scope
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
// Open the folders above the key.
      const ends = [...key.keys()].filter(i => DELIMITERS.includes(String.fromCharCode(key[i]))).slice(0, REVEALED)
      for (const end of ends) tree.opened.add(toHex(key.subarray(0, end + 1)))
      root?.sync()
      search?.sync()
    },
  }
}

// watchPointer returns a function that waits until rows may move, without making the user click on another.
function watchPointer(element) {
  let movedAt = 0
  for (const type of ['pointermove', 'pointerdown']) element.addEventListener(type, () => (movedAt = Date.now()))
  element.addEventListener('mouseleave', () => (movedAt = 0))
  return async () => {
    while (Date.now() - movedAt < AIMING) await new Promise(resolve => setTimeout(resolve, AIMING / 5))
  }
}

// isTemporary reports whether a listing that has failed may succeed without a change by the user.
const isTemporary = ({ status }) => !(status >= 400 && status < 500)

// missingKeys explains why a listing lacks the keys of some nodes. Those that are down share a sentence.
function missingKeys(failures) {
  const byNode = [...new Map(failures.map(failure => [failure.node, failure])).values()]
  const explain = failure => reason(failure.node, failure)
  const down = byNode.filter(failure => failure.code === 'owner-offline')
  if (down.length < 2) return byNode.map(explain).join(' ')

  const others = byNode.filter(failure => !down.includes(failure))
  return [`This list may be incomplete without ${listed(down.map(failure => failure.node))}.`, ...others.map(explain)].join(' ')
}

function reason(node, { code, error, message }) {
  if (code === 'owner-offline' && node) return `${node} is down: its keys can be listed when it is back.`
  return [node, error ?? message].filter(Boolean).join(': ')
}
