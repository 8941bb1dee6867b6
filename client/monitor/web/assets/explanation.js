// A diagram that explains one key: the rules in their order, and each owner's answer.

import { el, keyName, svg } from './dom.js'
import { hashName, listed, look, timeOfDay, whenWritten } from './words.js'

// explanation returns the elements that show the API's explanation of key.
export function explanation(key, { hashes, rules, owners, copies, answers, tag, tag64 }) {
  const root = el('div', { class: 'explanation' })
  const start = el('p', { class: 'explanation-key' }, el('span', { class: 'hint' }, 'key'), keyName(key))
  if (tag || tag64) start.append(el('span', { class: 'hint' }, 'is hashed by its tag'), el('code', { class: 'explanation-tag' }, tag ?? `base64 ${tag64}`))

  const answering = answers.filter(a => owners.includes(a.node) && ['found', 'absent', 'deleted'].includes(a.status))
  const lacksQuorum = copies > 1 && answering.length <= owners.length / 2
  const placement = { hashes, owners, copies, lacksQuorum }
  const rows = rules.map((rule, i) => nodeRow(rule, i, placement, answers.find(a => a.node === rule.node)))
  const lines = svg('svg', { class: 'explanation-lines', 'aria-hidden': true })
  root.append(lines, start, hashList(hashes, rules), el('ol', { class: 'stops' }, rows.map(s => s.root)))
  new ResizeObserver(() => draw(lines, root, start, rows)).observe(root)

  const hasScores = rules.some(rule => rule.why.includes('; score '))
  return [
    sentence(key, rules, owners),
    lacksQuorum ? el('p', { class: 'advice bad' }, 'The key is unavailable: fewer than a majority of its owners answer.') : '',
    root,
    el('p', { class: 'hint' }, hasScores && `Each “otherwise” node hashes its name with the key, and the highest ${copies > 1 ? 'scores win' : 'score wins'}. `,
      `The answers are from ${timeOfDay(Date.now())}.`),
  ]
}

// sentence returns the headline, which names the owners.
function sentence(key, rules, owners) {
  const first = rules.find(rule => rule.node === owners[0])
  return el('p', { class: 'headline' }, el('span', null, keyName(key), ' belongs to ', el('b', null, owners.join(', then ')),
    owners.length === 1 && first ? `: ${first.why}` : ''))
}

// digit returns the last digit of a hash, highlighted if it alone decides a rule.
function digit(hash, hex, rules) {
  const decides = rules.some(({ rule }) => new RegExp(`^${hash} % (2|4|8|16) `).test(rule))
  return el(decides ? 'mark' : 'span', null, hex.slice(-1))
}

// hashList returns the key's hashes in hex.
function hashList(hashes, rules) {
  return el('dl', { class: 'hashes' }, Object.entries(hashes).map(([hash, hex]) =>
    el('div', null, el('dt', null, hashName(hash)), el('dd', null, el('code', null, hex.slice(0, -1), digit(hash, hex, rules))))))
}

// nodeRow returns the row of one node: a round marker, the node's rule, and its answer. app.css calls the row a stop,
// and the marker a station.
function nodeRow(rule, i, { hashes, owners, copies, lacksQuorum }, answer = { node: rule.node, status: 'silent' }) {
  const rank = owners.indexOf(rule.node) + 1
  const owns = rank > 0
  // With several copies, the marker shows an owner's rank. Otherwise it shows a tick, or the position of the rule.
  const mark = copies > 1 ? (owns ? String(rank) : '–') : owns ? '✓' : String(i + 1)
  const marker = el('span', { class: 'station', 'aria-hidden': true }, mark)

  const box = el('div', { class: 'stop-rule' },
    el('p', null, el('b', null, rule.node), el('code', null, rule.rule)),
    el('p', null, computation(rule, hashes), el('b', { class: rule.claims ? 'good' : 'hint' }, rule.claims ? 'yes' : 'no')),
    owns || !rule.claims ? '' : el('p', { class: 'hint' }, `but ${listed(owners)} ${owners.length > 1 ? 'come' : 'comes'} first`),
    owns && !rule.claims && copies > 1 ? el('p', { class: 'hint' }, 'stores a copy anyway') : '')

  const isUnconfirmed = lacksQuorum && owns && answer.status !== 'silent'
  const [tone, sign] = answer.behind || isUnconfirmed ? ['warn', '!'] : look(answer.status)
  const [word, note] = isUnconfirmed && !answer.error
    ? ['unconfirmed', `${answer.status === 'found' ? 'has a value' : 'has no value'}, but may have missed a write`]
    : [answer.status, meaning(answer, owns, owners.length)]
  const reply = el('div', { class: 'stop-answer' }, el('b', { class: tone }, `${sign} ${word}`), el('p', { class: 'hint' }, note))
  return { owns, marker, box, reply, root: el('li', { class: owns ? 'stop owner' : 'stop' }, marker, box, reply) }
}

// computation shows the calculation that decides a rule for this key.
function computation(rule, hashes) {
  const residue = rule.why.match(/^(\w+) % (\d+) == (\d+)$/)
  const hex = residue && hashes[residue[1]]
  if (!hex) return `${rule.why} → `
  return el('span', null, el('code', null, `${residue[1]} ${hex.slice(0, 4)}…${hex.slice(-3, -1)}`, digit(residue[1], hex, [rule]), ` % ${residue[2]} = ${residue[3]}`), ' → ')
}

// meaning explains a node's answer in words. owns says whether that node is an owner of the key.
function meaning(answer, owns, ownerCount) {
  if (answer.behind) return answer.version ? 'has an older version' : 'does not have it yet'
  const written = answer.version ? `, ${whenWritten(answer.version)}` : ''
  if (ownerCount > 1 && owns && answer.status === 'silent') return 'an owner that is offline'
  switch (answer.status) {
    case 'found': return owns ? `${ownerCount > 1 ? 'has it' : 'the owner has it'}${written}` : 'left over from earlier rules'
    case 'absent': return `${ownerCount > 1 ? 'an' : 'the'} owner has no value`
    case 'deleted': return 'deleted, or expired'
    case 'not-stored': return 'not an owner'
    case 'silent': return owns ? 'the owner is offline: the key is unavailable' : 'no reply'
  }
  return answer.error ?? answer.reason ?? ''
}

// draw overlays the key's path: past the rules that do not claim it to each owner, and on to that owner's answer.
function draw(lines, root, start, rows) {
  const origin = root.getBoundingClientRect()
  // at returns the edges of an element, relative to root.
  const at = element => {
    const { left, right, top, bottom } = element.getBoundingClientRect()
    return { left: left - origin.left, right: right - origin.left, top: top - origin.top, bottom: bottom - origin.top }
  }

  // A vertical line runs through the markers. It is faint as a whole, and solid down to the last owner.
  const lineX = at(rows[0].marker).left + MARKER_SIZE / 2
  const down = to => `M${lineX} ${at(start).bottom}V${at(to.marker).top}`
  const paths = [svg('path', { d: down(rows.at(-1)), class: 'faint' })]
  for (const { marker, box, reply, owns } of rows) {
    const [from, to, y] = [at(box), at(reply), at(marker).top + MARKER_SIZE / 2]
    // The answer is to the right of the rule, or else below it.
    const onward = to.left >= from.right ? `M${from.right} ${y}H${to.left - 1}` : `M${from.left + MARKER_SIZE / 2} ${from.bottom}V${to.top - 1}`
    if (owns) paths.push(svg('path', { d: `M${lineX} ${y}H${from.left}` }), svg('path', { d: onward, 'marker-end': 'url(#arrow)' }))
  }

  const last = rows.findLast(s => s.owns)
  if (last) paths.push(svg('path', { d: down(last) }))
  lines.replaceChildren(svg('marker', { id: 'arrow', viewBox: '0 0 8 8', refX: 7, refY: 4, markerWidth: 5, markerHeight: 5, orient: 'auto' }, svg('path', { d: 'M0 0 8 4 0 8z' })), ...paths)
}

const MARKER_SIZE = 28 // pixels across, as in app.css
