// A browser window that shows the web UI of one node.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { chromium } from 'playwright-core'

const PATIENCE = 8000 // milliseconds that any step may take

// launch starts the chromium on PATH. Playwright passes --no-sandbox unless options.chromiumSandbox is set.
export function launch(options) {
  const executablePath = execFileSync('sh', ['-c', 'command -v chromium || command -v chromium-browser'], { encoding: 'utf8' }).trim()
  return chromium.launch({ executablePath, ...options })
}

export class Screen {
  problems = [] // errors, unexpected dialogs and violations of the content security policy
  failedLoads = [] // expected while a node is down, so only shown when a check fails

  // open shows url in a new window, and waits until the page is live.
  static async open(browser, url, options) {
    const screen = await Screen.load(browser, url, options)
    await screen.shows('#link', 'live')
    return screen
  }

  static async load(browser, url, options) {
    const screen = new Screen()
    const context = await browser.newContext(options)
    await context.exposeBinding('report', (_, what) => screen.problems.push(what))
    await context.addInitScript(() => addEventListener('securitypolicyviolation', e => report(`policy: ${e.violatedDirective} ${e.blockedURI}`)))
    screen.page = await context.newPage()
    screen.page.setDefaultTimeout(PATIENCE)
    screen.page.on('pageerror', err => screen.problems.push(String(err)))
    screen.page.on('dialog', dialog => {
      if (screen.expectsDialog) return
      screen.problems.push(`dialog: ${dialog.message()}`)
      dialog.dismiss()
    })
    screen.page.on('console', message => screen.onConsole(message))
    screen.page.on('requestfailed', request => screen.failedLoads.push(`${request.url()}: ${request.failure().errorText}`))
    await screen.page.goto(url)
    return screen
  }

  // onConsole records console errors. It ignores failed loads, which the browser also logs for a 404 or a stopped node.
  onConsole(message) {
    if (message.type() === 'error' && !message.text().startsWith('Failed to load resource')) this.problems.push(message.text())
  }

  // shows waits until a matching element with the text is visible. Otherwise it throws, with what the page shows
  // instead.
  async shows(selector, text) {
    try {
      await this.page.locator('#outcome[aria-busy]').waitFor({ state: 'detached' }) // it shows the previous request
      await this.page.locator(selector).filter({ hasText: text, visible: true }).first().waitFor()
    } catch (cause) {
      const shown = await this.page.locator(`${selector}, #link, #faults`).allInnerTexts()
      const { problems, failedLoads } = this
      throw new Error(`${selector} does not show ${text}: ${JSON.stringify({ shown, problems, failedLoads })}`, { cause })
    }
  }

  // lacks waits until no matching element with the text is visible.
  async lacks(selector, text) {
    await this.page.locator(selector).filter({ hasText: text, visible: true }).first().waitFor({ state: 'detached' })
  }

  // edits waits until the editor holds text.
  async edits(text) {
    await this.page.locator('#outcome[aria-busy]').waitFor({ state: 'detached' })
    await this.page.waitForFunction(want => document.querySelector('#value').value === want, text).catch(() => {})
    assert.equal(await this.page.inputValue('#value'), text)
  }

  // answer runs act, expects a dialog about unsaved changes, and answers it. choice is accept or dismiss.
  async answer(choice, act) {
    this.expectsDialog = true
    await Promise.all([this.page.waitForEvent('dialog').then(dialog => dialog[choice]()), act()])
    this.expectsDialog = false
  }

  card(name, text) {
    return this.shows(`[data-node=${name}]`, text)
  }

  // submit fills in the key box and presses the button for verb.
  async submit(verb, key, value) {
    await this.page.fill('#key', key)
    if (value !== undefined) {
      if (await this.page.isVisible('#preview')) await this.page.click('#discard') // the previous key's value
      await this.page.fill('#value', value)
    }
    await this.page.click(`#${verb}`)
  }

  async accessible() {
    await this.page.evaluate(readFileSync(new URL(import.meta.resolve('axe-core')), 'utf8'))
    const { violations } = await this.page.evaluate(() => axe.run())
    assert.deepEqual(violations.map(v => `${v.id}: ${v.nodes.map(n => n.html).join(' ')}`), [])
  }

  count(selector) {
    return this.page.locator(selector).count()
  }

  size() {
    return this.page.evaluate(() => [document.documentElement.scrollWidth, document.documentElement.scrollHeight])
  }
}
