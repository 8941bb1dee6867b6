// The sources of the key browser. Each takes the last key of the previous page, and returns the next page.
// scope lists the prefixes that the user is limited to, and is empty for a user with access to all keys.

import * as api from './api.js'
import { keyOf, startsWith, toBytes, toHex } from './words.js'

export const PAGE = 100
export const DELIMITERS = '/:' // each ends the name of a folder

// outermost returns the prefixes in byte order, without those that another one covers.
function outermost(scope) {
  const distinct = [...new Set(scope)]
  return distinct.filter(prefix => !distinct.some(other => other !== prefix && prefix.startsWith(other)))
    .sort((a, b) => (toHex(toBytes(a)) < toHex(toBytes(b)) ? -1 : 1))
}

// children lists the keys and folders directly below prefix. Above the user's scope, the folders are its prefixes.
export function children({ node, scope }, prefix) {
  if (!scope.length || scope.some(own => startsWith(prefix, toBytes(own)))) {
    return after => api.list({ node, prefix, after, limit: PAGE, delimiters: DELIMITERS })
  }
  const prefixes = outermost(scope).filter(own => startsWith(toBytes(own), prefix)).map(key => ({ key }))
  return async () => ({ keys: [], prefixes, more: false })
}

// matches lists the keys that contain text, except those that begin with it, which children lists without a scan.
// A page may be empty; its field after is where the search continues.
export function matches({ node, scope }, text) {
  return async after => {
    if (startsWith(after, text)) after = greatestKey(text)
    const result = { keys: [], silent: [], more: false }
    for (const prefix of scope.length ? outermost(scope) : ['']) {
      const page = await api.list({ node, prefix, after, limit: PAGE, contains: text })
      result.keys.push(...page.keys.filter(entry => !startsWith(keyOf(entry), text)))
      result.silent.push(...page.silent ?? [])
      if (page.more) return { ...result, more: true, after: keyOf(page.next) }
    }
    return result
  }
}

function greatestKey(prefix) {
  const key = new Uint8Array(api.MAX_KEY).fill(0xff)
  key.set(prefix)
  return key
}
