// What the nodes hold, in plain words. A node's field expected is the fraction of all keys that the rules predict for
// it, and pinned means that its rule is a prefix.

import { parseRule, plural, ruleInWords } from './words.js'

const WHOLE = 0.9999 // expected shares are sums of floating-point numbers

// storesNothing reports whether the node owns no keys, so that its absence is not a fault.
export const storesNothing = node => node.rule === 'nothing' && !node.expected

// holdsAll reports whether node owns every key. Expected shares ignore the keys that a prefix rule claims.
export const holdsAll = (node, nodes) => node.expected > WHOLE && nodes.every(n => !n.pinned || n.expected > WHOLE)

// holding describes the keys that node owns.
export function holding(node, nodes, copies) {
  if (storesNothing(node)) return 'no keys; it forwards requests'
  if (holdsAll(node, nodes)) return copies === 1 ? 'every key' : 'a copy of every key'
  const rule = ruleInWords(node.rule)
  const isFallback = n => n.rule.startsWith('otherwise')
  if (copies > 1) {
    if (node.pinned) return `a copy of ${rule}${node.expected ? ', and of others' : ''}`
    if (node.expected > WHOLE) return 'a copy of every key that no prefix rule claims'
    return node.expected ? `a copy of ${fraction(node.expected)}` : rule
  }
  const shared = isFallback(node) && nodes.filter(isFallback).length > 1
  if (shared && node.expected) return fraction(node.expected)

  // At one copy, the first rule that claims a key wins.
  const rivals = copies === 1 ? nodes.slice(0, nodes.findIndex(n => n.name === node.name)).filter(n => overlap(n.rule, node.rule)) : []
  if (!rivals.length) return rule
  return `${rule}, unless ${rivals.length === 1 ? `${rivals[0].name} claims` : 'an earlier rule claims'} them`
}

// overlap reports whether two rules may claim the same key.
function overlap(...rules) {
  if (rules.some(rule => /^(otherwise|nothing)/.test(rule))) return false
  const [a, b] = rules.map(parseRule)
  if (a.prefix !== undefined && b.prefix !== undefined) return a.prefix.startsWith(b.prefix) || b.prefix.startsWith(a.prefix)
  if (!a.hash || a.hash !== b.hash) return true

  // Two residues go together if they are equal modulo the greatest common divisor of their moduli.
  const divisor = gcd(a.modulus, b.modulus)
  const distance = (((b.from - a.from) % divisor) + divisor) % divisor
  return distance <= a.to - a.from || divisor - distance <= b.to - b.from
}

const gcd = (a, b) => (b ? gcd(b, a % b) : a)

function fraction(share) {
  const percent = Math.max(1, Math.round(share * 100))
  const names = { 25: 'a quarter', 33: 'a third', 50: 'half', 67: 'two thirds', 75: 'three quarters' }
  return `about ${names[percent] ?? `${percent} %`} of the keys`
}

// totalKeys describes the number of distinct keys. Nodes count their copies, so it may be an estimate, or empty.
export function totalKeys(nodes, copies) {
  const up = nodes.filter(n => n.up)
  const complete = nodes.every(n => n.up || storesNothing(n))
  const stored = up.reduce((sum, n) => sum + n.keys - n.misplaced, 0)
  if (copies === 1) return `${plural(stored, 'key')} ${complete ? 'in all' : 'on the nodes that are up'}`
  const whole = up.filter(n => holdsAll(n, nodes))
  if (whole.length) return `${plural(Math.max(...whole.map(n => n.keys)), 'key')} in all`
  const copiesUp = up.reduce((sum, n) => sum + n.expected, 0)
  return copiesUp ? `about ${plural(Math.round(stored / copiesUp), 'key')} in all` : ''
}
