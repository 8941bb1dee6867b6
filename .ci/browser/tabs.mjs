// Checks that many tabs share the browser's six connections, and that an edit without an answer says so.
import assert from 'node:assert/strict'
import { put, stored } from './values.mjs'

// Playwright keeps every page visible, so this runs in a page to hide or show it.
function setHidden(hidden) {
  Object.defineProperty(document, 'hidden', { value: hidden, configurable: true })
  document.dispatchEvent(new Event('visibilitychange'))
}

export async function manyTabs(screen, cluster) {
  const { page } = screen
  await put(cluster, 'tabs', 'one')
  await screen.submit('get', 'tabs')
  await screen.edits('one')
  await page.evaluate(setHidden, true)

  // Six tabs are hidden after they have connected, and six open in the background. Either kind could take all six.
  const tabs = []
  for (const inBackground of [false, true]) {
    for (let i = 0; i < 6; i++) {
      const tab = await page.context().newPage()
      tabs.push(tab)
      if (inBackground) await tab.addInitScript(setHidden, true)
      await tab.goto(`${cluster.pages.linux}#key=tabs`)
      await tab.waitForFunction(() => document.querySelector('#value').value === 'one')
      if (!inBackground) await tab.locator('#link', { hasText: 'live' }).waitFor()
      await tab.evaluate(setHidden, true)
    }
  }

  await put(cluster, 'tabs-while-hidden', '1')
  await page.evaluate(setHidden, false)
  await screen.shows('#link', 'live')
  await screen.shows('#tail li', /tabs-while-hidden|not shown/) // a node keeps no lines while nobody views them
  await put(cluster, 'tabs-after-showing', '1')
  await screen.shows('#tail li', 'tabs-after-showing')
  await screen.submit('put', 'tabs', 'two')
  await screen.shows('#outcome', 'tabs is stored on')
  assert.equal(String(await stored(cluster, 'tabs')), 'two')

  await tabs.at(-1).evaluate(setHidden, false)
  await tabs.at(-1).locator('#stale', { hasText: 'changed since you opened it' }).waitFor()
  for (const tab of tabs) await tab.close()
}

export async function unanswered(screen, cluster) {
  const page = await screen.page.context().newPage()
  page.on('dialog', dialog => dialog.accept())
  await page.clock.install()
  await page.goto(cluster.pages.linux)
  await page.fill('#key', 'unanswered')
  await page.fill('#value', 'draft')

  for (const [verb, handle, message] of [
    ['put', () => page.clock.fastForward(11_000), 'The outcome is not known'],
    ['delete', () => page.clock.fastForward(11_000), 'No answer'], // it reads the value first
    ['put', route => route.abort('connectionreset'), 'The outcome is not known'],
  ]) {
    await page.route('**/v1/keys/unanswered', handle, { times: 1 })
    await page.click(`#${verb}`)
    await page.locator('#outcome:not([aria-busy])', { hasText: message }).waitFor()
    assert.equal(await page.inputValue('#value'), 'draft')
  }
  await page.close()
}
