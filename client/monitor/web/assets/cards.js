// A card for each node: whether it is up, what it keeps and by which rule. Its figures stand in a table.

import { el, setText } from './dom.js'
import { NONE, bytes, micros, number, percent, plural, rate, ruleInWords, span, system, timeOfDay } from './words.js'

const FAR_MS = 50 // a shorter round trip is not worth showing

// cards draws into list; browse is called with the name of a node whose keys are
// asked for, announce with a sentence when a node goes or comes.
export function cards(list, { browse, announce }) {
  const shown = new Map() // by name

  return function update(nodes, now, copies) {
    if (nodes.map(n => n.name).join() !== [...shown.keys()].join()) {
      shown.clear()
      for (const node of nodes) shown.set(node.name, card(node, browse))
      list.replaceChildren(...[...shown.values()].map(c => c.root))
    }
    for (const node of nodes) {
      const change = shown.get(node.name).update(node, now, copies)
      if (change) announce(change)
    }
  }
}

function card({ name }, browse) {
  const state = el('p', { class: 'pill' }, el('span', { class: 'mark' }))
  const word = state.appendChild(el('span'))
  const aloud = el('p', { class: 'rule' })
  const keys = el('b', { class: 'keys-count' })
  const noun = el('span')
  const open = el('button', { type: 'button', class: 'key', title: `List the keys of ${name}` }, keys, ' ', noun)
  open.addEventListener('click', () => browse(name))
  const fill = el('span', { class: 'bar-fill' })
  const mark = el('span', { class: 'bar-mark' })
  const note = el('span', { class: 'hint' })
  const root = el('li', { class: 'panel card', 'data-node': name },
    el('div', { class: 'card-head' }, el('h3', null, name), state), aloud,
    el('div', { class: 'bar', 'aria-hidden': true }, fill, mark),
    el('p', { class: 'share-note' }, open, note))

  let before, since // when the state was seen to change
  function update(node, now, copies) {
    const change = before && before.up !== node.up
    if (change) since = now
    if (!node.up && before?.keys !== undefined) node = { ...node, keys: before.keys }
    before = node
    root.dataset.state = state.dataset.state = !node.up ? 'down' : node.unready ? 'unready' : 'up'
    const up = node.distance_ms >= FAR_MS ? `up, ${number(node.distance_ms)} ms away` : 'up'
    setText(word, node.up ? (node.unready ? 'not ready' : up) : since ? `down since ${timeOfDay(since)}` : 'down')
    setText(aloud, ruleInWords(node.rule))
    aloud.title = node.rule
    setText(keys, node.up || since ? number(node.keys) : NONE)
    setText(noun, node.keys === 1 ? 'key' : 'keys')
    fill.style.setProperty('--part', node.up ? Math.min(1, node.share) : 0)
    mark.style.setProperty('--part', Math.min(1, node.expected))
    mark.hidden = node.pinned
    setText(note, node.up ? shareNote(node) : copies > 2 ? 'other nodes have copies' : 'offline, not lost')
    return change && `${name} is ${node.up ? 'up again' : 'down'}`
  }
  return { root, update }
}

const shareNote = ({ share, expected, pinned }) => (pinned ? 'pinned by its prefix' : `${percent(share)}, ${percent(expected)} expected`)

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

// details draws what the nodes say of themselves into a table.
export function details(table) {
  const names = Object.keys(figures)
  const body = el('tbody')
  table.append(el('thead', null, el('tr', null, ['Node', 'Rule', ...names].map(name => el('th', { scope: 'col' }, name)))), body)
  return nodes => body.replaceChildren(...nodes.map(node => el('tr', null,
    el('th', { scope: 'row' }, node.name), el('td', null, el('code', null, node.rule)),
    names.map(name => el('td', null, node.up ? figures[name](node) : NONE)))))
}

function linksNote({ links = [], stream }) {
  const count = state => links.filter(link => link.state === state).length
  const well = ['up', 'idle'].filter(count).map(state => `${count(state)} ${state}`).join(', ')
  const down = links.filter(link => link.state === 'down').map(link => `✕ ${link.to} ${link.path}`)
  return [`${well || 'none'} `, el('span', { class: 'bad' }, down.join(', ')), ...journalNote(stream)]
}

// journalNote says who is a node whose journal is in a stream, and who stands by.
function journalNote(stream) {
  if (!stream) return []
  const standby = stream.standby?.length ? `standby: ${stream.standby.join(', ')}` : 'no standby'
  const led = stream.leader ? `led by ${stream.leader}, ${plural(stream.replicas, 'replica')}` : 'state unknown'
  const behind = stream.behind?.length ? `✕ behind on ${stream.behind.join(', ')}` : ''
  return [el('br'), `On ${stream.active}; ${standby}. Stream ${stream.name}: ${led} `, el('span', { class: 'bad' }, behind)]
}
