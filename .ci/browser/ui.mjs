// Checks of dht ui, against a cluster with TLS and users.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, mkdirSync, readFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { Machine, eventually } from './machine.mjs'

async function edits(screen, machine, value) {
  const { page } = screen
  await screen.submit('get', 'notes/a')
  await screen.shows('#outcome', 'notes/a is on')
  await screen.submit('put', 'notes/a', value)
  await screen.shows('#outcome', 'is stored on')
  assert.equal(await machine.run('get', 'notes/a'), value)

  await page.reload()
  await screen.edits(value)
  const [download] = await Promise.all([page.waitForEvent('download'), page.click('#download')])
  assert.equal(readFileSync(await download.path(), 'utf8'), value)

  await machine.run('put', `notes/${value}`, '1')
  await screen.shows('#tail li', `notes/${value}`)
  assert.doesNotMatch(await page.textContent('#tail'), /only nodes may subscribe/)
  await machine.run('put', 'notes/a', 'theirs')
  await screen.shows('#stale', 'changed since you opened it')
}

async function undoes(screen, machine) {
  await machine.run('delete', '--prefix', 'notes/', '--yes')
  await screen.page.click('#tab-recent')
  await screen.shows('#recent-list h3', 'Notable changes')
  await screen.page.click('#recent-list li:has-text("dht delete") > button')
  await screen.page.click('#restore-confirm')
  await screen.shows('#restore-body', 'Restored 2 keys')
  await screen.page.click('#restore-close')
  assert.equal(await machine.run('get', 'notes/a'), 'theirs')
}

async function asAdmin(browser, machine) {
  const { command, file, screen } = await machine.open(browser)
  await edits(screen, machine, 'tea')
  await undoes(screen, machine)
  await screen.shows('#user', 'admin')
  assert.equal(await screen.page.isVisible('#log-out'), false) // the command has the login
  for (const link of await screen.page.locator('footer a:visible').evaluateAll(all => all.map(a => a.href))) {
    assert.equal((await fetch(link)).status, 200, link)
  }

  assert.deepEqual(await screen.page.context().cookies(), [])
  for (const path of ['/', '/v1/keys/notes/a', '/v1/events']) {
    assert.equal((await fetch(new URL(path, screen.page.url()))).status, 403)
  }

  const quorum = async () => (await fetch(new URL('readyz?quorum', screen.page.url()))).status
  assert.equal(await quorum(), 200)
  machine.node.kill()
  await once(machine.node, 'exit')
  await screen.card('linux', 'down')
  await screen.shows('#cards', 'last seen')
  assert.equal(await quorum(), 503)
  machine.node = machine.start(['node'])
  await eventually(() => screen.shows('#link', 'live'))

  command.kill('SIGINT')
  assert.deepEqual(await once(command, 'exit'), [0, null])
  assert.equal(existsSync(file), false)
  await screen.shows('#banner', 'Run dht ui again')
  assert.deepEqual(screen.problems, [])
}

async function asWriter(browser, machine, name, ...rights) {
  const { screen } = await machine.open(browser, await machine.addUser(name, '--role', 'writer', ...rights))
  await screen.shows('#browse-list', 'notes/')
  await edits(screen, machine, `from-${name}`)
  assert.match(await machine.run('history', 'notes/a'), new RegExp(`${name} .*web UI edit`))

  await screen.shows('#tail-limit', 'Only changes to keys are shown')

  assert.equal(await screen.count(':is(#tab-recent, #history):visible'), 0)
  await screen.page.fill('#key', '')
  await screen.page.click('#discard')
  await screen.shows('#outcome', 'History and undo need an admin: run dht ui --admin')
  assert.deepEqual(screen.problems, [])
}

async function asReader(browser, machine) {
  const { screen } = await machine.open(browser, await machine.addUser('eve', '--role', 'reader'))
  await screen.shows('#user', 'eve reader')
  assert.equal(await screen.count(':is(#put, #delete, #upload):visible'), 0)
  const refused = await fetch(new URL('v1/keys/forbidden', screen.page.url()), { method: 'PUT', body: '1' })
  assert.match((await refused.json()).error, /requires a writer/)

  await machine.run('users', 'remove', 'eve')
  await eventually(() => screen.shows('#verdict', 'does not accept this login'))
  await screen.shows('#link', 'disconnected')
  assert.equal(await screen.page.locator('.card').count(), 0)
  assert.deepEqual(screen.problems, [])
}

// withNewPrefixes checks that the keys and the activity follow the login's prefixes.
async function withNewPrefixes(browser, machine) {
  const { screen } = await machine.open(browser, await machine.addUser('kim', '--role', 'reader', '--keys', 'notes/'))
  await screen.shows('#browse-list', 'notes/')

  for (const [rights, key] of [[['--keys', 'shop/', '--keys', 'toys/'], 'toys/ball'], [['--all-keys'], 'free']]) {
    await machine.run('users', 'set', 'kim', ...rights)
    await eventually(async () => {
      await machine.run('put', key, '1')
      assert.match(await screen.page.textContent('#tail'), new RegExp(key))
    })
    await screen.shows('#browse-list', key.replace(/\/.*/, '/'))
    assert.equal(await screen.count('#browse-list >> text=notes/'), key === 'free' ? 1 : 0)
  }
  assert.deepEqual(screen.problems, [])
}

// A browser from a Snap package cannot read the temporary directory.
async function withSnap(browser, machine) {
  mkdirSync(`${machine.dir}/snap`)
  const { file, screen } = await machine.open(browser)
  assert.equal(dirname(file), machine.dir)
  await screen.shows('#browse-list', 'notes/')
}

export async function ui(browser, binary, dir) {
  const machine = new Machine(binary, dir)
  try {
    await machine.init()
    await asAdmin(browser, machine)
    await asWriter(browser, machine, 'bob')
    await asWriter(browser, machine, 'ann', '--keys', 'notes/')
    await asReader(browser, machine)
    await withNewPrefixes(browser, machine)
    await withSnap(browser, machine)
  } finally {
    machine.stop()
  }
}
