// Runs the programs of docs/guides/event-driven.md against three nodes with three copies, TLS and users. DIR contains the binary.
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { delay } from '@nats-io/transport-node'
import { freeAddresses } from './addresses.mjs'

const library = '@nats-io/transport-node'
const binary = `${process.argv[2]}/dht`
const dir = mkdtempSync(`${process.argv[2]}/orders-`)
const guide = readFileSync('../../docs/guides/event-driven.md', 'utf8')
const options = { cwd: dir, env: { PATH: process.env.PATH, HOME: dir }, encoding: 'utf8' }
const children = []
const log = []
const bus = {} // each node's NATS address
const login = { NATS_USER: 'shop', NATS_CA: `${dir}/tls/ca.pem` }
const customerLogin = { NATS_USER: 'customer' }

// start runs a program. The child's ready resolves when it has printed that word.
function start(name, program, args, env) {
  const child = spawn(program, args, { ...options, env: { ...options.env, ...env } })
  children.push(child)
  child.lines = []
  child.closed = once(child, 'close')
  child.ready = new Promise(resolve => {
    for (const output of [child.stdout, child.stderr]) {
      createInterface(output).on('line', line => {
        child.lines.push(line)
        log.push(`${name}: ${line}`)
        if (/\bready\b/.test(line)) resolve()
      })
    }
  })
  return child
}

const startNode = name => start(name, binary, ['-c', 'orders.toml', 'node', name])
const startProgram = (name, node, env) => start(name, process.execPath, [`${name}.mjs`], { ...login, NATS_URL: bus[node], ...env })
const startWorkers = () => ['worker', 'worker', 'accounts', 'accounts'].map(name => startProgram(name, 'linux'))

function kill(...victims) {
  for (const child of victims) child.kill('SIGKILL')
  return Promise.all(victims.map(child => child.closed))
}

async function startCluster() {
  const names = ['linux', 'mac', 'android']
  const addresses = await freeAddresses(9)
  let config = 'name = "orders"\ncopies = 3\ntls = "tls"\nusers = "users.toml"\n'
  for (const name of names) {
    bus[name] = addresses[0]
    config += `[[node]]\nname = "${name}"\nrule = "otherwise"\ndata = "${name}"\n`
    config += ['bus', 'route', 'tcp'].map(key => `${key} = "${addresses.shift()}"\n`).join('')
  }
  writeFileSync(`${dir}/orders.toml`, config)

  const run = (...args) => execFileSync(binary, ['-c', 'orders.toml', ...args], { ...options, stdio: 'pipe' }).trim()
  const addUser = (name, role) => run('users', 'add', name, '--role', role, '--file-only')
  run('certs')
  addUser('admin', 'admin')
  login.NATS_PASSWORD = addUser('shop', 'writer')
  customerLogin.NATS_PASSWORD = addUser('customer', 'writer')

  const nodes = Object.fromEntries(names.map(name => [name, startNode(name)]))
  await Promise.all(Object.values(nodes).map(node => node.ready))
  return nodes
}

function savePrograms() {
  for (const [, code, name] of guide.matchAll(/```js\n(\/\/ (\w+\.mjs)\n.*?)```/gs)) {
    writeFileSync(`${dir}/${name}`, code.replace(library, import.meta.resolve(library)))
  }
}

// until polls for a truthy result, and returns it. It repeats failed calls too, since nodes come and go.
async function until(what, poll) {
  const deadline = Date.now() + 30_000
  let cause
  while (Date.now() < deadline) {
    const result = await poll().catch(error => { cause = error })
    if (result) return result
    await delay(50)
  }
  throw new Error(`timed out waiting for ${what}`, { cause })
}

process.on('exit', status => {
  for (const child of children) child.kill('SIGKILL')
  if (status) console.error(log.join('\n'))
})
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1))

savePrograms()
const nodes = await startCluster()

// The shop and the test use mac, so no event between them is lost while that is up.
Object.assign(process.env, login, customerLogin, { NATS_URL: bus.mac })
const { dht, nc } = await import(`${dir}/dht.mjs`)
const announced = []
nc.subscribe('dht.public.shop.placed', { callback: (_, event) => announced.push(event.json().id) })

// list returns the values under prefix, by the rest of their keys.
async function list(prefix) {
  const { keys } = await until(prefix, () => dht('keys', { prefix, values: true, limit: 1000 }))
  return Object.fromEntries(keys.map(({ key, value }) => [key.slice(prefix.length), value]))
}

const resent = new Set() // these orders' events may be missing
function ask(subject, request) {
  return until(`${subject} ${request.id}`, async () => {
    const reply = await nc.request(`dht.ask.customer.${subject}`, JSON.stringify(request), { timeout: 10_000 })
      .then(m => m.headers?.has('Nats-Service-Error') ? `error: ${m.string()}` : m.string(), e => `error: ${e}`)
    if (!reply.startsWith('error')) return reply
    resent.add(request.id)
    throw new Error(reply)
  })
}

const want = {} // each order's final state
const ids = (prefix, n) => Array.from({ length: n }, (_, i) => `${prefix}${i}`)

// orderPens places orders, and pays for every third. On a slow machine, a payment may be too late.
async function orderPens(prefix) {
  for (const [i, id] of ids(prefix, 15).entries()) {
    assert.match(await ask('shop.place', { id, item: 'pen' }), /^(unpaid|cancelled)$/)
    const paid = i % 3 === 0 && await ask('shop.pay', { id }) === 'paid'
    want[id] = paid ? 'paid' : 'cancelled'
  }
}

for (const [item, value] of Object.entries({ book: '2', lamp: '5', pen: '100' })) {
  await until('the stock', () => dht('put', { key: `stock/${item}`, value }))
}

// The first shop's times to pay outlast the test, so the workers must leave its orders alone.
const workers = startWorkers()
const patientShop = startProgram('shop', 'mac', { HOLD_MS: 3_600_000 })
await patientShop.ready

const customer = startProgram('customer', 'mac', customerLogin)
await customer.closed
assert.deepEqual(customer.lines, guide.match(/```text\n(.*?)\n```/s)[1].split('\n'))
Object.assign(want, { 1: 'paid', 2: 'unpaid' })

// Twelve customers compete for five lamps.
await Promise.all(ids('lamp', 12).map(async id => {
  const reply = await ask('shop.place', { id, item: 'lamp' })
  if (reply !== 'sold out') want[id] = reply
}))
assert.equal(Object.keys(want).filter(id => id.startsWith('lamp')).length, 5)

// A repeated request changes nothing.
assert.equal(await ask('shop.place', { id: '2', item: 'book' }), 'unpaid')
assert.equal(await ask('shop.pay', { id: '1' }), 'paid')

await kill(patientShop)
await startProgram('shop', 'mac', { HOLD_MS: 1500 }).ready

// Kill the workers and their node as soon as they have begun to cancel.
await orderPens('pen-before')
await until('the first cancellation', async () => Object.values(await list('order/')).includes('cancelled'))
await kill(nodes.linux, ...workers)

// These orders become due while no worker runs.
await orderPens('pen-during')
assert.equal((await list('order/'))['pen-during1'], 'unpaid')
nodes.linux = startNode('linux')
await nodes.linux.ready
startWorkers()

// Kill the other nodes in turn, so that the homes of the queue and the log are among the victims.
const announcedBefore = [...announced]
const orderedBefore = Object.keys(want)
for (const name of ['android', 'mac']) {
  await orderPens(`pen-${name}`)
  await kill(nodes[name])
  await startNode(name).ready
}

const hasUnpaidPens = async () => Object.values(await list('unpaid/')).some(job => JSON.parse(job).item === 'pen')
await until('the workers to cancel all unpaid orders', async () => !await hasUnpaidPens())
assert.equal(await ask('shop.pay', { id: 'pen-during1' }), 'too late')

const pensSold = Object.keys(want).filter(id => id.startsWith('pen') && want[id] === 'paid').length
assert.deepEqual(await list('order/'), want)
assert.deepEqual(await list('stock/'), { book: '0', lamp: '0', pen: `${100 - pensSold}` })

const sentOnce = id => !resent.has(id)
assert.deepEqual(announcedBefore.filter(sentOnce).sort(), orderedBefore.filter(sentOnce).sort())
assert.equal(new Set(announced).size, announced.length)

// The accounts have counted each entry of the log once.
const { last } = await until('the log', () => dht('read', { prefix: 'orders/' }))
const counts = await until('the accounts', async () => {
  const accounts = await list('accounts/')
  return JSON.parse(accounts.position).after === last && list('accounts/')
})
const count = state => `${Object.values(want).filter(s => s === state).length}`
delete counts.position
assert.deepEqual(counts, { placed: `${Object.keys(want).length}`, paid: count('paid'), cancelled: count('cancelled') })

console.log('ok')
process.exit()
