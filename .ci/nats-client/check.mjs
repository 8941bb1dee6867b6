// Starts three nodes in DIR, which contains the binary, runs the manual's examples, and then uses their functions.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { EventEmitter, once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import net from 'node:net'
import { createInterface } from 'node:readline'
import { isDeepStrictEqual } from 'node:util'
import { delay, headers } from '@nats-io/transport-node'
import { connect as connectV2, ServiceError } from 'nats'
import { freeAddresses } from './addresses.mjs'

const library = '@nats-io/transport-node'
const dir = process.argv[2]
const rules = { linux: 'otherwise', mac: 'otherwise', android: 'prefix "phone/"' }
const nodes = {}

function startNode(name) {
  nodes[name] = spawn(`${dir}/dht`, ['-c', `${dir}/three.toml`, 'node', name], { stdio: ['ignore', 'ignore', 'pipe'] })
  let log = ''
  return new Promise((resolve, reject) => {
    createInterface(nodes[name].stderr).on('line', line => /\bready\b/.test(line) ? resolve() : log += `${line}\n`)
    nodes[name].on('close', () => reject(new Error(`${name} has exited:\n${log}`)))
  })
}

async function start() {
  const addresses = await freeAddresses(9)
  process.env.NATS_URL = addresses[0]
  const tables = Object.entries(rules).map(([name, rule]) => `[[node]]\nname = "${name}"\nrule = '${rule}'\ndata = "${name}"\n`
    + ['bus', 'route', 'tcp'].map(key => `${key} = "${addresses.shift()}"\n`).join(''))
  writeFileSync(`${dir}/three.toml`, `name = "three"\n${tables.join('')}`)
  await Promise.all(Object.keys(rules).map(startNode))
}

// runExample runs the manual's JavaScript, except for the login, and returns its connection and its functions.
async function runExample() {
  const manual = readFileSync('../../docs/guides/nats-clients.md', 'utf8').split('## Log in')[0]
  const blocks = [...manual.matchAll(/```js\n(.*?)```/gs)].map(match => match[1])
  const code = blocks.join('').replace(library, import.meta.resolve(library))
  writeFileSync(`${dir}/example.mjs`, `${code}export { nc, dht, list, follow }\n`)
  const printed = [], log = console.log
  console.log = (...words) => printed.push(words.join(' '))
  const example = await import(`${dir}/example.mjs`)
  console.log = log
  assert.deepEqual(printed, ['stored', 'hello', 'greeting hello'])
  return example
}

// checkFollow kills each node in turn, and expects the manual's watcher to find what is written after its restart.
async function checkFollow({ nc, dht, list, follow }) {
  const changes = new EventEmitter()
  let seen = {}
  follow({ prefix: 'w/' }, values => {
    seen = Object.fromEntries(values)
    changes.emit('change')
  })

  let previous
  for (const name of Object.keys(rules)) {
    nodes[name].kill('SIGKILL')
    await once(nodes[name], 'exit')
    await startNode(name)
    while (!await nc.flush().then(() => true, () => false)); // until the client has reconnected

    await dht('put', { key: `w/${name}`, value: name })
    if (previous) await dht('delete', { key: `w/${previous}` })
    while (!isDeepStrictEqual(seen, { [`w/${name}`]: name })) await once(changes, 'change')
    previous = name
  }

  const listed = []
  for await (const { key } of list({ limit: 1 })) listed.push(key)
  assert.deepEqual(listed, ['greeting', 'visits', 'w/android'])
}

// checkAskAgain plays the node for a request that real nodes refuse. A watcher that has left its inbox ignores a marker there.
async function checkAskAgain({ nc, follow }) {
  const requests = nc.subscribe('dht.any.follow')
  let accepted = 0
  follow({ mock: true }, () => accepted++)

  const failure = headers()
  failure.set('Nats-Service-Error', 'a mock error')
  const codes = ['unreachable', 'busy']
  for await (const request of requests) {
    if (!request.string().includes('mock')) continue
    assert.equal(accepted, codes.length ? 0 : 1)
    if (!codes.length) break
    request.respond(JSON.stringify({ code: codes.shift() }), { headers: failure })
    request.respond('{"seq":1,"event":"current"}')
    request.respond('{"seq":0}') // a gap
  }
}

// slowLink relays 2 Mbit/s from a server. After cut, its connections stay open and carry nothing, as after a power cut.
async function slowLink(address) {
  const [host, port] = address.split(':')
  const link = { connections: 0, cut: false }
  const server = net.createServer(async near => {
    link.connections++
    const far = net.connect(port, host)
    near.on('error', () => {}).on('data', data => link.cut || far.write(data))
    try {
      for await (const data of far) {
        if (!link.cut) near.write(data)
        await delay(data.length / 250)
      }
    } catch { near.destroy() }
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  link.address = `127.0.0.1:${server.address().port}`
  return link
}

// checkSlowLink expects the watcher to keep a slow server, and to leave a dead one long before the library's pings would.
async function checkSlowLink({ dht }) {
  for (let i = 0; i < 30; i++) await dht('put', { key: `slow/${i}`, value: 'v'.repeat(100_000) })
  const link = await slowLink(process.env.NATS_URL)
  process.env.NATS_URL = link.address
  const log = console.log
  console.log = () => {}
  const { nc, follow } = await import(`${dir}/example.mjs?slow`)
  console.log = log
  assert.equal(nc.options.timeout, 3000) // or a dial of the dead server takes 20 s

  const changes = new EventEmitter()
  follow({ prefix: 'slow/' }, values => changes.emit(`${values.size} keys`))
  await once(changes, '30 keys')
  assert.deepEqual([nc.getServer(), link.connections], [link.address, 1])

  link.cut = true
  await Promise.all([once(changes, '29 keys'), dht('delete', { key: 'slow/0' })])
  await nc.close()
}

async function check(example) {
  const { nc, dht } = example
  await Promise.all(Array.from({ length: 100 }, async (_, i) => {
    const key = `key ${i}`, value = `two\nlines, ü ${i}`
    assert.equal((await dht('put', { key, value })).status, 'stored')
    assert.equal((await dht('get', { key })).value, value)
    assert.equal((await dht('update', { key, update: 'set', if: 'absent', value })).status, 'unchanged')
    assert.equal((await dht('delete', { key })).status, 'deleted')
    assert.equal((await dht('get', { key })).status, 'absent')
  }))
  assert.equal((await dht('update', { key: 'visits', update: 'add', value: '2' })).value, '2')
  await assert.rejects(dht('put', { value: 'no key' }), /bad request/)

  // Version 2 of the library includes a client for services.
  const v2 = await connectV2({ servers: process.env.NATS_URL })
  let instances = 0, puts = 0
  for await (const stats of await v2.services.client().stats('dht')) {
    instances++
    puts += stats.endpoints.find(endpoint => endpoint.subject === 'dht.any.put').num_requests
  }
  assert.deepEqual({ instances, puts }, { instances: 3, puts: 102 })
  await v2.close()

  await checkFollow(example)
  await checkSlowLink(example)
  await checkAskAgain(example)

  nodes.android.kill()
  await once(nodes.android, 'exit')
  const reply = await nc.request('dht.any.get', '{"key":"phone/x"}', { timeout: 5000 })
  assert.equal(ServiceError.toServiceError(reply).code, 503)
  assert.equal((await dht('get', { key: 'greeting' })).value, 'hello')
  await nc.close()
}

process.on('exit', () => Object.values(nodes).forEach(node => node.kill('SIGKILL')))
process.on('SIGTERM', () => process.exit(1))
await start()
await check(await runExample())
console.log('ok')
process.exit()
