// Checks of dht ui, against a cluster with TLS and users.
import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { promisify } from 'node:util'
import { freePorts } from './cluster.mjs'
import { Screen } from './screen.mjs'

// eventually repeats attempt until it does not throw.
async function eventually(attempt) {
  for (const limit = Date.now() + 30_000; ; await pause(50)) {
    try {
      return await attempt()
    } catch (err) {
      if (Date.now() > limit) throw err
    }
  }
}

// Machine runs dht with a home directory of its own.
class Machine {
  children = []

  constructor(binary, dir) {
    this.binary = binary
    this.dir = dir
    this.env = { PATH: process.env.PATH, HOME: dir, TMPDIR: `${dir}/tmp`, BROWSER: `${dir}/browser` }
    mkdirSync(this.env.TMPDIR, { recursive: true })
    writeFileSync(this.env.BROWSER, '#!/bin/sh\nprintf %s "$*" > ~/opening && mv ~/opening ~/opened-$PPID\n', { mode: 0o700 })
  }

  async run(...args) {
    return (await promisify(execFile)(this.binary, args, { cwd: this.dir, env: this.env })).stdout.trim()
  }

  start(args, login) {
    const child = spawn(this.binary, args, { env: { ...this.env, ...login }, stdio: ['ignore', 'ignore', 'inherit'] })
    this.children.push(child)
    return child
  }

  async init() {
    await this.run('init', 'home', 'linux=127.0.0.1')
    const file = `${this.dir}/home/cluster.toml`
    const ports = await freePorts(8)
    writeFileSync(file, readFileSync(file, 'utf8').replaceAll(/127\.0\.0\.1:\d+/g, () => `127.0.0.1:${ports.pop()}`))
    this.node = this.start(['node'])
    await eventually(() => this.run('put', 'notes/a', 'milk'))
  }

  // open starts dht ui, and opens the file that it passes to the browser.
  async open(browser, login) {
    const command = this.start(['ui', '-q'], login)
    const file = await eventually(() => readFileSync(`${this.dir}/opened-${command.pid}`, 'utf8'))
    assert.equal(statSync(file).mode & 0o777, 0o600)
    return { command, file, screen: await Screen.open(browser, `file://${file}`) }
  }

  async addUser(name, ...rights) {
    return { NATS_USER: name, NATS_PASSWORD: await this.run('users', 'add', name, ...rights) }
  }
}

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

  await screen.page.click('#tab-recent')
  await screen.shows('.advice', 'dht ui --admin')
  await screen.page.click('#history')
  await screen.shows('#outcome', 'dht ui --admin')
  assert.deepEqual(screen.problems, [])
}

async function asReader(browser, machine) {
  const { screen } = await machine.open(browser, await machine.addUser('eve', '--role', 'reader'))
  await screen.submit('put', 'forbidden', '1')
  await screen.shows('#outcome', 'requires a writer')

  await machine.run('users', 'remove', 'eve')
  await eventually(() => screen.shows('#verdict', 'does not accept this login'))
  await screen.shows('#link', 'disconnected')
  assert.equal(await screen.page.locator('.card').count(), 0)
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
    await withSnap(browser, machine)
  } finally {
    for (const child of machine.children) child.kill('SIGKILL')
  }
}
