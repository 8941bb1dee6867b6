// The keys of the cluster, or of one node, a page at a time. The first page follows what happens.

import * as api from './api.js'
import { arrows, byId, el, setOptions, setText } from './dom.js'
import { bytes, date, keyOf, keyText, listed, number, plural, toBytes } from './words.js'

const PAGE = 100
const TYPED = 250 // milliseconds without a letter, before what begins so is listed
const REST = 2000 // milliseconds between two looks at what has changed

// browse returns what takes the nodes as they are now, open, which lists a node's keys,
// and changed, to be called when keys are; show is called with a key that was chosen.
export function browse({ show }) {
  const node = byId('browse-node')
  const prefix = byId('browse-prefix')
  const list = byId('browse-list')
  const more = byId('browse-more')
  const note = byId('browse-note')
  const stops = arrows(list)
  let asked // {node, prefix, after}: what is listed, and behind which key it goes on; nothing before the first time
  let cut = false, drawn = '', turn = 0, known = [], typing, looking
  let waits = false // for the first page of what is asked: until then the list is that of before

  async function page(again) {
    const mine = ++turn
    try {
      const answer = await api.list(asked.node, asked.prefix, again ? new Uint8Array() : asked.after, PAGE)
      if (mine === turn) add(answer, again)
    } catch (err) {
      if (!(err instanceof api.Failure)) throw err
      if (mine !== turn || again && !waits) return
      if (waits) list.replaceChildren()
      waits = false
      say(reason(asked.node, err))
    }
  }

  // add appends a page, or replaces the only one by what it is now.
  function add({ keys, more: goesOn, silent = [] }, again) {
    if (asked.node && silent.length) throw new api.Failure(silent[0].code, silent[0].error)
    const text = JSON.stringify(keys)
    if (!again || waits || text !== drawn) {
      if (again || waits) list.replaceChildren()
      list.append(...keys.map(entry => row(entry, !asked.node)))
    }
    drawn = text
    waits = false
    asked.after = keys.length ? keyOf(keys.at(-1)) : asked.after
    cut = goesOn
    more.hidden = !cut
    say([...silent.map(s => reason(s.node, s)), list.children.length ? '' : nothing()].filter(Boolean).join(' '))
    summary()
    stops.refresh()
  }

  const who = () => asked.node || (known.every(n => n.up) ? 'all nodes' : 'the nodes that are up')
  const nothing = () => (!asked.node && !asked.prefix.length ? 'There is no key yet: put one.' : `${asked.node || 'No node'} keeps ${asked.node ? 'no' : 'a'} key${asked.prefix.length ? ' that begins so' : ''}.`)

  function say(sentence) {
    note.hidden = !sentence
    setText(note, sentence)
  }

  // summary says how much of what there is stands in the list.
  function summary() {
    if (!asked || waits) return
    const shown = list.children.length
    const counted = known.filter(n => n.up && (!asked.node || n.name === asked.node))
    const total = counted.reduce((sum, n) => sum + n.keys, 0)
    const each = asked.node || counted.every(n => n.copies === 1) // else nobody knows how many keys all copies are
    const begins = asked.prefix.length ? ` that begin${!cut && shown === 1 ? 's' : ''} so` : ''
    const many = cut ? `the first ${number(shown)} keys` : plural(shown, 'key')
    setText(byId('keys-sum'), begins || !each ? `${many} of ${who()}${begins}` : `${number(shown)} of ${plural(Math.max(total, shown), 'key')} of ${who()}`)
  }

  function start() {
    clearTimeout(typing)
    asked = { node: node.value, prefix: toBytes(prefix.value), after: new Uint8Array() }
    cut = false
    waits = true
    more.hidden = true
    return page()
  }

  // look lists the first page anew, unless somebody is at work in the list or has gone on in it.
  function look() {
    looking = undefined
    if (document.hidden || list.contains(document.activeElement)) return changed()
    if (asked && list.children.length <= PAGE) page(true)
  }

  function changed() {
    looking ??= setTimeout(look, REST)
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
  more.addEventListener('click', () => page())
  list.addEventListener('click', event => {
    const chosen = event.target.closest('button')
    if (chosen) show(chosen.key)
  })
  return {
    changed,
    nodes(nodes) {
      known = nodes
      setOptions(node, nodes.map(n => n.name), 1)
      if (asked) summary()
      else start()
    },
    open(name) {
      node.value = name
      prefix.value = ''
      start()
      byId('keys-title').scrollIntoView({ block: 'nearest' })
      node.focus({ preventScroll: true })
    },
  }
}

const reason = (node, { code, error, message }) => (code === 'owner-offline' && node
  ? `${node} is down: its keys can be listed when it is back.` : `${node}: ${error ?? message}`)

function row(entry, ofAll) {
  const key = keyOf(entry)
  const button = el('button', { type: 'button', class: 'key', tabindex: -1 }, el('bdi', null, keyText(key)))
  button.key = key
  const facts = [bytes(entry.bytes ?? 0), ofAll && `on ${listed(entry.nodes ?? [entry.node])}`, entry.expires && `until ${date(entry.expires)}`]
  return el('li', null, button, el('span', { class: 'hint' }, facts.filter(Boolean).join(' · ')))
}
