// The node's server-sent events. The connection is reopened whenever it is lost.

import { request } from './api.js'

const FIRST_WAIT = 500 // milliseconds, doubled with each failure
const MAX_WAIT = 4000
const DEAD_AFTER = 5000 // milliseconds without an event after which the connection is dead; a status arrives every second
const FIRST_RETRY_DEAD_AFTER = 2000 // just after a wake, the retry may leave from an address that is about to change

// follow calls on.status, on.line and on.lost with each event. It calls on.live when the connection opens, and on.dead
// when it is lost. It returns a function that connects anew.
//
// A browser has six connections to a server for all its tabs, and each stream holds one. So a hidden tab closes its
// stream and calls on.paused. When it is shown again, it resumes after the last event. A refused login pauses it too.
export function follow(on) {
  let connection, lastEventAt, retry, last = '', wait = FIRST_WAIT

  async function open() {
    clearTimeout(retry)
    connection?.abort()
    if (document.hidden) return on.paused()

    lastEventAt = Date.now()
    connection = new AbortController()
    const { signal } = connection
    const next = await read(signal).catch(err => (err.status === 401 ? pause : fail))
    if (!signal.aborted) next()
  }

  // read passes on the events of one connection, and returns what to do after its end.
  async function read(signal) {
    const response = await request(last ? `events?after=${last}` : 'events', { signal })
    wait = FIRST_WAIT
    on.live()

    for await (const { id = last, event, data } of eventsOf(response)) {
      lastEventAt = Date.now()
      last = id
      if (event === 'error') return open // the user has changed, which is no fault of the node
      try {
        if (['status', 'line', 'lost'].includes(event)) on[event](JSON.parse(data))
      } catch (err) {
        reportError(err) // nor is a fault of the page
      }
    }
    return fail
  }

  function fail() {
    connection.abort()
    on.dead()
    retry = setTimeout(open, wait)
    wait = Math.min(MAX_WAIT, wait * 2)
  }

  function pause() {
    connection?.abort()
    on.paused()
  }

  const alive = () => connection && !connection.signal.aborted
  const isFirstRetry = () => wait === 2 * FIRST_WAIT
  // Unlike performance.now, Date.now counts the time for which the machine has slept.
  const isDead = () => Date.now() - lastEventAt > (isFirstRetry() ? FIRST_RETRY_DEAD_AFTER : DEAD_AFTER)
  setInterval(() => alive() && isDead() && fail(), 1000)
  document.addEventListener('visibilitychange', () => (document.hidden ? pause() : alive() || open()))
  addEventListener('online', open) // the connection may use an address that is gone
  open()
  return open
}

// eventsOf yields the fields of each event in a response. It takes the place of an EventSource, which can neither send
// a login nor tell why it has failed.
async function* eventsOf(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
  let incomplete = ''
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const events = (incomplete + part.value).split('\n\n')
    incomplete = events.pop()
    for (const event of events) yield Object.fromEntries(event.split('\n').map(line => line.split(/: (.*)/s)))
  }
}
