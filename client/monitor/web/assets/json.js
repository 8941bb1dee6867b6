// JSON formatting that changes only whitespace: numbers keep all their digits, and keys their order.

import { el } from './dom.js'

const MAX_COLOURED = 20_000 // characters; longer text is not worth an element per token
const MAX_FORMATTED = 200_000 // characters; longer text is not formatted

// pretty returns the text with line breaks and indentation, or null if it is not a JSON object or array.
export function pretty(text) {
  if (text.length > MAX_FORMATTED || !/^\s*[[{]/.test(text) || !valid(text)) return null
  const tokens = text.match(/"(?:[^"\\]|\\.)*"|[[\]{}:,]|[^\s[\]{}:,"]+/g)
  let depth = 0
  const indent = by => `\n${'  '.repeat(depth += by)}`
  return tokens.map((token, i) => {
    const [before, after] = [tokens[i - 1], tokens[i + 1]]
    switch (token) {
      case '{': case '[': return '}]'.includes(after) ? token : token + indent(1)
      case '}': case ']': return '{['.includes(before) ? token : indent(-1) + token
      case ',': return token + indent(0)
      case ':': return ': '
      default: return token
    }
  }).join('')
}

// coloured splits the result of pretty into text and elements that mark names, strings and literals.
export function coloured(json) {
  if (json.length > MAX_COLOURED) return [json]
  const parts = json.split(/("(?:[^"\\]|\\.)*"|[^\s[\]{}:,"]+)/) // every second part is a token
  const kind = i => (parts[i + 1].startsWith(':') ? 'name' : parts[i].startsWith('"') ? 'string' : 'literal')
  return parts.map((part, i) => (i % 2 ? el('span', { class: `json-${kind(i)}` }, part) : part))
}

function valid(text) {
  try {
    JSON.parse(text)
    return true
  } catch {
    return false
  }
}
