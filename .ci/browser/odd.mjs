// Checks that one odd value or setting breaks no page.
import assert from 'node:assert/strict'
import { Screen } from './screen.mjs'
import { put, stored, url } from './values.mjs'

export async function farExpiry(screen, cluster) {
  await cluster.multi('linux', ['SET far-away x PXAT 9223372036854775807'])
  await screen.page.fill('#browse-prefix', 'far-')
  await screen.shows('#browse-list li', 'far-away')
  await screen.submit('get', 'far-away')
  await screen.shows('#outcome', 'after the year 275760')
  await screen.page.click('#delete')
  await screen.page.click('#outcome >> text=Undo')
  await screen.shows('#outcome', 'far-away is stored on')
  await screen.page.fill('#browse-prefix', '')
}

export async function controlCharacters(screen, cluster) {
  const { page } = screen
  await put(cluster, 'coloured', 'an \x1b[31merror\x1b[0m in the log of C:\\u{1b}\\, with a zero\0')
  await screen.submit('get', 'coloured')
  await screen.edits(String.raw`an \u{1b}[31merror\u{1b}[0m in the log of C:\u{5c}u{1b}\, with a zero\u{0}`)
  await screen.shows('#value-kind', 'control characters')
  await page.press('#value', 'Control+End')
  await page.keyboard.type(String.raw` and a bell\u{7} in the caf\u{e9}`)
  await page.click('#put')
  await screen.shows('#outcome', 'coloured is stored on')
  assert.equal(String(await stored(cluster, 'coloured')), 'an \x1b[31merror\x1b[0m in the log of C:\\u{1b}\\, with a zero\0 and a bell\x07 in the caf\\u{e9}')

  await put(cluster, 'rubout', '{"$dht":"hash","value":{"name":"Ada\x7f"}}')
  await screen.submit('get', 'rubout')
  await screen.shows('#preview td', String.raw`Ada\u007f`)
  await page.click('#as-json')
  await page.fill('#value', String.raw`{"$dht":"hash","value":{"name":"Eve\u{7f}"}}`)
  await page.click('#put')
  await screen.shows('#outcome', 'rubout is stored on')
  assert.equal(String(await stored(cluster, 'rubout')), '{"$dht":"hash","value":{"name":"Eve\x7f"}}')

  // In a value without control characters, such an escape is only text.
  await screen.submit('get', 'literal')
  await screen.edits('')
  await screen.submit('put', 'literal', String.raw`\u{7}`)
  await screen.shows('#outcome', 'literal is stored on')
  assert.equal(String(await stored(cluster, 'literal')), String.raw`\u{7}`)
}

// blockStorage makes a page behave as in a browser that lets no site save data.
export function blockStorage(page) {
  return page.addInitScript(() => {
    for (const name of ['localStorage', 'sessionStorage']) {
      Object.defineProperty(window, name, { get() { throw new DOMException('Access is denied', 'SecurityError') } })
    }
  })
}

export async function withoutStorage(browser, cluster) {
  const screen = await Screen.load(browser, 'about:blank')
  await blockStorage(screen.page)
  await screen.page.goto(cluster.pages.linux)
  await screen.shows('#link', 'live')
  await screen.submit('put', 'no-storage', 'works')
  await screen.shows('#outcome', 'no-storage is stored on')
  assert.equal((await fetch(url(cluster, 'no-storage'))).status, 200)
  assert.deepEqual(screen.problems, [])
  await screen.page.context().close()
}
