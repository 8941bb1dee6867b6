// The node's server-sent events. The connection is reopened whenever it is lost.

const FIRST_WAIT = 500 // milliseconds, doubled with each failure
const MAX_WAIT = 4000
const DEAD_AFTER = 5000 // milliseconds without an event after which the connection is dead; a status arrives every second
const FIRST_RETRY_DEAD_AFTER = 2000 // just after a wake, the retry may leave from an address that is about to change

// follow calls on.status, on.line and on.lost with each event. It calls on.live when the connection opens, and on.dead
// when it is lost.
//
// A browser has six connections to a server for all its tabs, and each stream holds one. So a hidden tab closes its
// stream and calls on.paused. When it is shown again, it resumes after the last event.
export function follow(url, on) {
  let source, lastEventAt, retry, last = '', wait = FIRST_WAIT

  function open() {
    clearTimeout(retry)
    if (document.hidden) return on.paused()

    lastEventAt = Date.now()
    source = new EventSource(last ? `${url}?after=${last}` : url)
    source.onopen = () => {
      wait = FIRST_WAIT
      on.live()
    }
    source.onerror = fail
    for (const type of ['status', 'line', 'lost']) {
      source.addEventListener(type, event => {
        lastEventAt = Date.now()
        last = event.lastEventId
        on[type](JSON.parse(event.data))
      })
    }
  }

  function fail() {
    source.close()
    on.dead()
    clearTimeout(retry)
    retry = setTimeout(open, wait)
    wait = Math.min(MAX_WAIT, wait * 2)
  }

  function pause() {
    source?.close()
    on.paused()
  }

  const alive = () => source && source.readyState !== EventSource.CLOSED
  const isFirstRetry = () => source.readyState === EventSource.CONNECTING && wait === 2 * FIRST_WAIT
  // Unlike performance.now, Date.now counts the time for which the machine has slept.
  const isDead = () => Date.now() - lastEventAt > (isFirstRetry() ? FIRST_RETRY_DEAD_AFTER : DEAD_AFTER)
  setInterval(() => alive() && isDead() && fail(), 1000)
  const reconnect = () => alive() || open()
  document.addEventListener('visibilitychange', () => (document.hidden ? pause() : reconnect()))
  addEventListener('online', () => {
    source?.close() // it may use an address that is gone
    open()
  })
  open()
}
