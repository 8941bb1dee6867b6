// Keeps a view up to date, at a cost that the cluster can bear.

const MIN_PAUSE = 1000 // milliseconds between two refreshes
const PAUSE_FACTOR = 4 // times the duration of the last refresh; a search may scan all keys

// Refresher calls refresh after the view has become stale. onStale is called when the view will be stale for longer
// than usual.
export class Refresher {
  #refresh
  #onStale
  #isStale = false
  #isRunning = false
  #timer
  #pause = MIN_PAUSE
  #refreshedAt = Date.now()

  constructor(refresh, onStale) {
    this.#refresh = refresh
    this.#onStale = onStale
    document.addEventListener('visibilitychange', () => this.#schedule())
  }

  // outdatedSince is the time that the view shows if that is a while ago, and otherwise 0.
  get outdatedSince() {
    const isSlow = this.#pause > 3 * MIN_PAUSE
    return isSlow && (this.#isStale || this.#isRunning) ? this.#refreshedAt : 0
  }

  // invalidate marks the view as stale. An urgent refresh does not pause first.
  invalidate({ urgent = false } = {}) {
    const wasStale = this.#isStale
    this.#isStale = true
    if (urgent) this.#pause = 0
    if (urgent || !wasStale) this.#schedule()
  }

  // reset is called when the view has been replaced by another, whose cost is not known.
  reset() {
    this.#pause = MIN_PAUSE
    this.#refreshedAt = Date.now()
    this.#schedule()
  }

  #schedule() {
    clearTimeout(this.#timer)
    if (!this.#isStale || this.#isRunning || document.hidden) return
    this.#timer = setTimeout(() => this.#run(), this.#pause)
    if (this.outdatedSince) this.#onStale()
  }

  async #run() {
    const begun = Date.now()
    this.#isStale = false // a change from now on may be too late for this refresh
    this.#isRunning = true
    this.#pause ||= MIN_PAUSE
    try {
      await this.#refresh()
      this.#refreshedAt = begun
    } finally {
      this.#isRunning = false
      this.#pause &&= Math.max(MIN_PAUSE, PAUSE_FACTOR * (Date.now() - begun)) // 0 if an urgent one is due
      this.#schedule()
    }
  }
}
