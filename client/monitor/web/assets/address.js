// The URL fragment names the open key, as in #key=users/1. It never reaches the server.

import { escape } from './api.js'
import { toBytes } from './words.js'

const START = '#key='

export const linkTo = key => START + escape(key).replaceAll('%2f', '/').replaceAll('%2e', '.').replaceAll('%3a', ':')

// linkedKey returns the key in the current URL, or null.
export function linkedKey() {
  if (!location.hash.startsWith(START)) return null
  const parts = location.hash.slice(START.length).split(/%([0-9a-f]{2})/i) // every second part is an escaped byte
  const key = Uint8Array.from(parts.flatMap((part, i) => (i % 2 ? [parseInt(part, 16)] : [...toBytes(part)])))
  return key.length ? key : null
}

// remember adds key to the browser's history, unless it is the current entry.
export function remember(key) {
  const current = linkedKey()
  if (!current || linkTo(current) !== linkTo(key)) history.pushState(null, '', linkTo(key))
}
