// A card for each node, with its state, its keys and its rule, and a table of the nodes' statistics.

import { el, setText } from './dom.js'
import { holding, holdsAll, storesNothing } from './holdings.js'
import { NONE, bytes, micros, number, percent, plural, rate, span, system } from './words.js'

const FAR_MS = 50 // a shorter round trip is not worth showing

// cards draws the cards into list. It calls browse with a node's name when the user opens its keys, and announce with a
// sentence when a node goes down or comes back. It returns these functions: update takes the nodes' states, and
// disconnect withdraws them, given the name of the node that no longer responds.
export function cards(list, { browse, announce }) {
  const shown = new Map() // by name

  function update(nodes, { contacts, ...cluster }) {
    if (nodes.map(n => n.name).join() !== [...shown.keys()].join()) {
      shown.clear()
      for (const node of nodes) shown.set(node.name, card(node, browse))
      list.replaceChildren(...[...shown.values()].map(c => c.root))
    }
    for (const node of nodes) {
      const change = shown.get(node.name).update({ ...node, ...contacts[node.name] }, nodes, cluster)
      if (change) announce(change)
    }
  }

  function disconnect(server) {
    for (const [name, { showBadge }] of shown) showBadge(name === server ? { state: 'down', word: 'no response' } : { state: 'wait', word: 'unknown' })
  }
  return { update, disconnect }
}

function card({ name }, browse) {
  const state = el('p', { class: 'pill' }, el('span', { class: 'mark' }))
  const word = state.appendChild(el('span'))
  const holds = el('p', { class: 'rule' })
  const keys = el('b', { class: 'keys-count' })
  const noun = el('span')
  const open = el('button', { type: 'button', class: 'key', title: `List the keys of ${name}` }, keys, ' ', noun)
  open.addEventListener('click', () => browse(name))
  const [address, health, note] = ['address', 'health', 'share'].map(part => el('span', { class: `hint ${part}` }))
  const root = el('li', { class: 'panel card', 'data-node': name },
    el('div', { class: 'card-head' }, el('h3', null, name), state),
    el('p', { class: 'share-note' }, address, health), holds,
    el('p', { class: 'share-note' }, open, note))

  function showBadge(badge) {
    root.dataset.state = state.dataset.state = badge.state
    setText(word, badge.word)
  }

  let wasUp, count // count is the number of keys when the node was last up
  function update(node, nodes, { copies, server, limited, available, mayRead }) {
    // This is false at the first update, when wasUp is undefined.
    const change = wasUp === !node.up
    wasUp = node.up
    if (node.up) count = node.keys

    showBadge(badgeOf(node))
    setText(address, node.address ?? 'no address')
    setText(health, node.up ? (node.disk ? `${bytes(node.disk.free)} free` : '') : lastSeen(node, server))
    setText(holds, `Holds ${holding(node, nodes, copies)}`)
    holds.title = `${holds.textContent} (rule: ${node.rule})`

    open.hidden = count === undefined
    open.disabled = !mayRead
    keys.hidden = limited
    setText(keys, limited ? '' : number(count ?? 0))
    if (limited) setText(noun, 'List your keys')
    else setText(noun, count === 1 ? 'key' : 'keys')
    setText(note, node.up ? shareNote(node, nodes, limited) : absenceNote(node, available))
    return change && `${name} is ${node.up ? 'up again' : 'down'}`
  }
  return { root, update, showBadge }
}

const FAULTS = { 'bad-disk': 'disk fault', 'bad-credentials': 'bad certificate' }

// isFaulty reports whether the node runs, but cannot store writes.
export const isFaulty = node => Object.hasOwn(FAULTS, node.health) || hasFullDisk(node)

// hasFullDisk reports whether the node refuses writes for lack of space. It may report no fault of its disk.
export const hasFullDisk = node => node.full_disk === true

// badgeOf returns the style and the text of a node's badge.
function badgeOf(node) {
  if (!node.up && storesNothing(node)) return { state: 'away', word: 'away' }
  if (!node.up) return { state: 'down', word: 'down' }
  if (node.damaged) return { state: 'unready', word: 'damaged data' }
  if (hasFullDisk(node)) return { state: 'unready', word: 'full disk' }
  if (isFaulty(node)) return { state: 'unready', word: FAULTS[node.health] }
  if (node.unready) return { state: 'unready', word: 'not ready' }
  // At one copy a key needs only its owner, so the node serves as usual.
  if (node.health === 'no-quorum' && node.copies !== 1) return { state: 'unready', word: 'no quorum' }
  return { state: 'up', word: node.distance_ms >= FAR_MS ? `up, ${number(node.distance_ms)} ms away` : 'up' }
}

function absenceNote(node, available) {
  if (storesNothing(node)) return 'no key depends on it'
  return available ? 'other nodes have copies' : 'offline, not lost'
}

function lastSeen({ silence_ms: silence }, server) {
  return silence ? `last seen ${span(silence).split(' ', 2).join(' ')} ago` : `not seen since ${server} started`
}

// shareNote returns the node's share of the keys, where that adds to its description. Until there are keys, that is
// the share which the rules predict.
function shareNote(node, nodes, limited) {
  const isTotalKnown = !limited && nodes.every(n => n.up || storesNothing(n))
  if (!isTotalKnown || holdsAll(node, nodes) || nodes.some(n => n.pinned)) return ''
  if (nodes.every(n => !n.keys)) return node.expected > 0 ? `${percent(node.expected)} expected` : ''
  return node.share > 0 ? `${percent(node.share)} of all keys` : ''
}

const figures = {
  'Reads /s': n => rate(n.reads_per_s),
  'Writes /s': n => rate(n.writes_per_s),
  p50: n => (n.p50_us > 0 ? micros(n.p50_us) : NONE),
  p99: n => (n.p99_us > 0 ? micros(n.p99_us) : NONE),
  Stored: n => bytes(n.bytes),
  Free: n => (n.disk ? bytes(n.disk.free) : NONE),
  Uptime: n => span(n.uptime_ms ?? 0),
  OS: n => system(n.os ?? NONE),
  Links: linksNote,
}

// details returns a function that draws the nodes' statistics into table.
export function details(table) {
  const names = Object.keys(figures)
  const body = el('tbody')
  table.append(el('thead', null, el('tr', null, ['Node', 'Rule', ...names].map(name => el('th', { scope: 'col' }, name)))), body)
  const visible = (name, limited) => !limited || ['Uptime', 'OS', 'Links'].includes(name)
  return (nodes, limited) => body.replaceChildren(...nodes.map(node => el('tr', null,
    el('th', { scope: 'row' }, node.name), el('td', null, el('code', null, node.rule)),
    names.map(name => el('td', null, node.up && visible(name, limited) ? figures[name](node) : NONE)))))
}

function linksNote({ links = [], stream }) {
  const count = state => links.filter(link => link.state === state).length
  const working = ['up', 'idle'].filter(count).map(state => `${count(state)} ${state}`).join(', ')
  const down = links.filter(link => link.state === 'down').map(link => `✕ ${link.to} ${link.path}`)
  return [`${working || (down.length ? '' : 'none')} `, el('span', { class: 'bad' }, down.join(', ')), ...journalNote(stream)]
}

// journalNote describes the active and standby processes of a node whose journal is in a stream.
function journalNote(stream) {
  if (!stream) return []
  const standby = stream.standby?.length ? `standby: ${stream.standby.join(', ')}` : 'no standby'
  const led = stream.leader ? `led by ${stream.leader}, ${plural(stream.replicas, 'replica')}` : 'state unknown'
  const behind = stream.behind?.length ? `✕ behind on ${stream.behind.join(', ')}` : ''
  return [el('br'), `On ${stream.active}; ${standby}. Stream ${stream.name}: ${led} `, el('span', { class: 'bad' }, behind)]
}
