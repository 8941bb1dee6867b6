// Keeps the user's place in a scrolling list whose rows are replaced. Rows have the attributes data-id and data-time.

const top = element => element.getBoundingClientRect().top

export class Place {
  #scroller
  #current // the row that has the focus, or had it before a dialog opened

  constructor(scroller) {
    this.#scroller = scroller
    for (const type of ['focusin', 'click']) { // Safari does not focus a button on a click
      document.addEventListener(type, ({ target }) => {
        if (target instanceof Element && target.closest('dialog')) return
        this.#current = this.#rows().find(row => row.contains(target))
      })
    }
  }

  // keep calls redraw, and restores the scroll position and the focus. From a button below the rows, the focus moves
  // to the first older row that was added, or else to the new button.
  keep(redraw) {
    const before = this.#rows()
    const focused = this.#scroller.querySelector(':focus')
    const visible = before.filter(row => this.#isVisible(row))
    const first = this.#scroller.scrollTop > 0 ? visible[0] : undefined // at the top, new rows come into view
// The anchor is the row that must stay where it is on the screen.
    const anchor = visible.includes(this.#current) ? this.#current : first
    const offset = anchor && top(anchor)

    redraw()

    const after = this.#rows()
// A row's successor is the new row with its ID, or else the one in its position.
    const successor = row => row && (after.find(({ dataset }) => dataset.id === row.dataset.id)
      ?? after[before.indexOf(row)] ?? after.at(-1))
    if (successor(anchor)) this.#scroller.scrollTop += top(successor(anchor)) - offset
    this.#current = successor(this.#current)

    if (!focused) return
    if (this.#current) return this.refocus()

    const known = new Set(before.map(row => row.dataset.id))
    const reached = Number(before.at(-1)?.dataset.time ?? Infinity)
    const older = after.find(({ dataset }) => !known.has(dataset.id) && Number(dataset.time) <= reached)
    const next = older ?? this.#scroller.querySelector('button:not([data-id] *)') ?? after.at(-1) ?? this.#scroller
    controlOf(next).focus()
  }

  // refocus returns the focus to the current row.
  refocus() {
    if (this.#current) controlOf(this.#current).focus({ preventScroll: true })
  }

  #rows() {
    return [...this.#scroller.querySelectorAll('[data-id]')]
  }

  #isVisible(row) {
    const y = top(row) - top(this.#scroller)
    return y + row.offsetHeight > 0 && y < this.#scroller.clientHeight
  }
}

const controlOf = row => row.querySelector(':scope > button') ?? row
