// DOM helpers. A string only ever becomes a text node or an attribute, because keys and values are untrusted.

import { keyText, shortKey } from './words.js'

const SVG = 'http://www.w3.org/2000/svg'

/** @type {(id: string) => any} The page determines the element's type. */
export const byId = id => document.getElementById(id)

// el creates an element with attributes and children. It skips children that are null, false or ''.
export function el(name, attributes, ...children) {
  return fill(document.createElement(name), attributes, children)
}

export function button(label, act, className) {
  const element = el('button', { type: 'button', class: className }, label)
  element.addEventListener('click', () => act())
  return element
}

// keyName returns an element that shows a key within a sentence.
export const keyName = key => el('bdi', { class: 'key', title: keyText(key) }, shortKey(key))

export function svg(name, attributes, ...children) {
  return fill(document.createElementNS(SVG, name), attributes, children)
}

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value !== undefined && value !== null && value !== false) element.setAttribute(name, value === true ? '' : value)
  }
  element.append(...children.flat().filter(child => child || child === 0))
  return element
}

// setText sets an element's text, unless it is unchanged.
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text
}

// setOptions replaces the options of a <select> after the first fixed ones, and keeps the selection.
export function setOptions(select, names, fixed = 0) {
  const have = [...select.options].slice(fixed).map(option => option.value)
  if (have.join() === names.join()) return
  const chosen = select.value
  while (select.options.length > fixed) select.remove(fixed)
  for (const name of names) select.add(new Option(name, name))
  if ([...select.options].some(option => option.value === chosen)) select.value = chosen
}

// arrows makes a list of buttons and links a single tab stop, which the arrow keys navigate.
export function arrows(list) {
  const buttons = () => [...list.querySelectorAll('button, a')]
  const enter = button => {
    for (const other of list.querySelectorAll('[tabindex="0"]')) other.tabIndex = -1
    if (button) button.tabIndex = 0
  }
  list.addEventListener('keydown', event => {
    const step = { ArrowDown: 1, ArrowUp: -1, Home: -Infinity, End: Infinity }[event.key]
    if (!step) return
    const all = buttons()
    const next = all[Math.max(0, Math.min(all.length - 1, all.indexOf(document.activeElement) + step))]
    event.preventDefault()
    enter(next)
    next?.focus()
  })
  list.addEventListener('focusin', event => enter(event.target.closest('button, a')))
  return { refresh: () => list.querySelector('[tabindex="0"]') || enter(list.querySelector('button, a')) }
}
