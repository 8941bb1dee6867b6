// A cluster of one node as dht init creates it, with TLS and users.
import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { promisify } from 'node:util'
import { freePorts } from './cluster.mjs'
import { Screen } from './screen.mjs'

// eventually repeats attempt until it does not throw.
export async function eventually(attempt) {
  for (const limit = Date.now() + 30_000; ; await pause(50)) {
    try {
      return await attempt()
    } catch (err) {
      if (Date.now() > limit) throw err
    }
  }
}

// Machine runs dht with a home directory of its own.
export class Machine {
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
    this.page = `https://${readFileSync(file, 'utf8').match(/http *= "(.*)"/)[1]}/`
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

  stop() {
    for (const child of this.children) child.kill('SIGKILL')
  }

  async addUser(name, ...rights) {
    return { NATS_USER: name, NATS_PASSWORD: await this.run('users', 'add', name, ...rights) }
  }
}
