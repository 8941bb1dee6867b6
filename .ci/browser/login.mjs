// Checks of the login on a node's own port, in a cluster with TLS and users.
import assert from 'node:assert/strict'
import { Machine, eventually } from './machine.mjs'
import { blockStorage } from './odd.mjs'
import { Screen } from './screen.mjs'

// visit loads the page in a new browser. A response that would make the browser prompt for a login is a problem.
async function visit(browser, machine, options) {
  const screen = await Screen.load(browser, 'about:blank', { ignoreHTTPSErrors: true, ...options })
  screen.page.context().on('response', response => {
    if (response.headers()['www-authenticate']?.startsWith('Basic')) screen.problems.push(`prompt: ${response.url()}`)
  })
  await screen.page.goto(machine.page)
  return screen
}

async function logIn({ page }, { NATS_USER: user, NATS_PASSWORD: password }) {
  await page.fill('#login [name=user]', user)
  await page.fill('#login [name=password]', password)
  await page.press('#login [name=password]', 'Enter')
}

async function logsOut(browser, machine, bob) {
  const screen = await visit(browser, machine)
  await logIn(screen, { ...bob, NATS_PASSWORD: 'wrong' })
  await screen.shows('#login-note', 'The name or the password is wrong')
  await screen.accessible()
  await logIn(screen, bob)
  await screen.shows('#user', /bob writer\s*Log out/)
  await screen.shows('#browse-list', 'notes/')
  assert.deepEqual(await screen.page.locator('footer a:visible').allTextContents(), ['OpenAPI'])
  await screen.accessible()

  // A new tab shares the login, and its end.
  const tab = await screen.page.context().newPage()
  await tab.goto(`${machine.page}#key=notes/a`)
  await tab.locator('#outcome', { hasText: 'notes/a is on' }).waitFor()

  // A user who keeps unsaved changes stays logged in.
  await screen.page.fill('#value', 'draft')
  await screen.answer('dismiss', () => screen.page.click('#log-out'))
  await screen.submit('put', 'notes/draft')
  await screen.shows('#outcome', 'notes/draft is stored on')

  await Promise.all([screen.page.waitForEvent('load'), tab.waitForEvent('load'), screen.page.click('#log-out')])
  for (const page of [screen.page, tab]) {
    assert.equal(page.url(), machine.page) // or the next user would open the same key
    await page.reload()
    await page.locator('#login').waitFor()
    assert.doesNotMatch(await page.textContent('body'), /milk|bob/)
    assert.equal(await page.evaluate(() => sessionStorage.length), 0)
    assert.equal(await page.evaluate(async () => (await fetch('v1/keys/notes/a', { headers: { 'X-Dht-Page': '1' } })).status), 401)
  }
  assert.deepEqual(screen.problems, [])
  await screen.page.context().close()
}

// writerUndoes checks the undo of a delete by a user who is no admin, and so has no history.
async function writerUndoes(screen, machine) {
  await screen.submit('delete', 'notes/a')
  await screen.page.click('#outcome >> text=Undo')
  await screen.shows('#outcome', 'notes/a is stored on')
  assert.equal(await machine.run('get', 'notes/a'), 'milk')
  await screen.shows('.subtree[aria-expanded=true]', 'notes/')
  assert.equal(await screen.count('.folder-action:visible'), 0)
}

// passwordChanges checks that the page blames the login, and keeps unsaved changes for the same user.
async function passwordChanges(screen, machine) {
  await screen.page.fill('#value', 'draft')
  const withNewPassword = await machine.addUser('bob')
  await screen.shows('#login-note', 'Your login is no longer valid')
  assert.equal(await screen.count(':is(#banner, #browse-list, #value):visible'), 0)

  await logIn(screen, withNewPassword)
  await screen.shows('#link', 'live')
  await screen.edits('draft')
  await screen.page.click('#put')
  await screen.shows('#outcome', 'notes/a is stored on')
}

async function becomesReader(screen, machine) {
  await machine.run('users', 'set', 'bob', '--role', 'reader')
  await screen.shows('#user', 'bob reader')
  assert.equal(await screen.count(':is(#put, #delete, #upload, #banner):visible'), 0)
  assert.equal(await screen.page.isEditable('#value'), false)
}

// adminIsDemoted checks that the history closes when the user may not see it any more.
async function adminIsDemoted(browser, machine) {
  const screen = await visit(browser, machine)
  await logIn(screen, await machine.addUser('eve', '--role', 'admin'))
  await machine.run('put', 'notes/plan', 'first draft')
  await machine.run('put', 'notes/plan', 'final')
  await screen.shows('#link', 'live')
  await screen.submit('history', 'notes/plan')
  await screen.shows('#revisions', 'first draft')

  await machine.run('users', 'set', 'eve', '--role', 'writer')
  await screen.shows('#user', 'eve writer')
  assert.doesNotMatch(await screen.page.textContent('#box') + await screen.page.textContent('#outcome'), /first draft|versions of/)
  assert.ok(await screen.page.isVisible('#put'))
  assert.deepEqual(screen.problems, [])
}

// limitedUser checks that a flood of others' requests leaves neither lines nor counts.
async function limitedUser(browser, machine) {
  const screen = await visit(browser, machine)
  await logIn(screen, await machine.addUser('ann', '--role', 'writer', '--keys', 'ann/'))
  await screen.shows('#keys-sum', 'your keys, under ann/')
  await machine.run('bench', 'put', '--duration', '1s')
  await eventually(async () => {
    await machine.run('put', 'ann/own', '1')
    assert.match(await screen.page.textContent('#tail'), /ann\/own/)
  })
  assert.doesNotMatch(await screen.page.textContent('.activity'), /bench|\d (lines? )?not shown/)
  assert.deepEqual(screen.problems, [])
}

// monitor checks that a user who may read no key is offered none, and that its long name fits a phone's header.
async function monitor(browser, machine) {
  const screen = await visit(browser, machine, { viewport: { width: 320, height: 664 } })
  await logIn(screen, await machine.addUser('host-raspberrypi', '--role', 'monitor'))
  await screen.shows('#link', 'live')
  await machine.run('put', 'notes/seen', '1')
  await screen.page.click('#tail button:has-text("notes/seen")')
  assert.equal(await screen.count(':is(#browse, #key, #outcome, .card button:enabled):visible'), 0)
  assert.equal(screen.page.url(), machine.page)

  const { height } = await screen.page.locator('header').boundingBox()
  assert.ok(height <= 72, `the header is ${height} pixels high`)
  await screen.accessible()
  assert.deepEqual(screen.problems, [])
}

async function withoutStorage(browser, machine) {
  const screen = await visit(browser, machine)
  await blockStorage(screen.page)
  await screen.page.reload()
  await screen.shows('#login-note', 'let this site save data')
  assert.deepEqual(screen.problems, [])
}

export async function login(browser, binary, dir) {
  const machine = new Machine(binary, dir)
  try {
    await machine.init()
    const bob = await machine.addUser('bob', '--role', 'writer')
    await logsOut(browser, machine, bob)

    const screen = await visit(browser, machine)
    await logIn(screen, bob)
    await screen.shows('#link', 'live')
    await writerUndoes(screen, machine)
    await becomesReader(screen, machine)
    await machine.run('users', 'set', 'bob', '--role', 'writer')
    await passwordChanges(screen, machine)
    assert.deepEqual(screen.problems, [])

    await adminIsDemoted(browser, machine)
    await limitedUser(browser, machine)
    await monitor(browser, machine)
    await withoutStorage(browser, machine)
  } finally {
    machine.stop()
  }
}
