// A cluster of three node processes, with their data in one directory.
import { execFile, spawn } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import net from 'node:net'
import { text as readText } from 'node:stream/consumers'
import { promisify } from 'node:util'

const rules = { linux: 'md5 % 2 == 0', mac: 'sha1 % 3 == 0', android: 'otherwise' }
export const names = Object.keys(rules)

export async function freePorts(count) {
  const servers = Array.from({ length: count }, () => net.createServer().listen(0, '127.0.0.1'))
  await Promise.all(servers.map(server => once(server, 'listening')))
  const ports = servers.map(server => server.address().port)
  await Promise.all(servers.map(server => once(server.close(), 'close')))
  return ports
}

export class Cluster {
  static async start(binary, dir, copies = 1) {
    const cluster = new Cluster()
    cluster.binary = binary
    const ports = await freePorts(4 * names.length)
    const at = () => `"127.0.0.1:${ports.pop()}"`
    cluster.dir = dir
    cluster.pages = {}
    cluster.redis = {}
    cluster.nodes = {}
    let text = `name = "three"\nepoch = 1\nhistory = "1h"\ncopies = ${copies}\n`
    for (const name of names) {
      const http = at()
      const tcp = at()
      cluster.redis[name] = JSON.parse(tcp)
      cluster.pages[name] = `http://${JSON.parse(http)}/`
      text += `[[node]]\nname = "${name}"\nrule = "${rules[name]}"\ntcp = ${tcp}\nbus = ${at()}\nroute = ${at()}\nhttp = ${http}\ndata = "${name}"\n`
    }
    writeFileSync(`${dir}/three.toml`, text)
    await Promise.all(names.map(name => cluster.up(name)))
    return cluster
  }

  // up returns when the node answers requests.
  async up(name) {
    this.nodes[name] = spawn(this.binary, ['-c', `${this.dir}/three.toml`, 'node', name], { stdio: ['ignore', 'ignore', 'inherit'] })
    while (!(await fetch(`${this.pages[name]}readyz`).catch(() => ({}))).ok) await new Promise(done => setTimeout(done, 50))
  }

  async kill(name) {
    this.nodes[name].kill('SIGKILL')
    await once(this.nodes[name], 'exit')
  }

  // apply makes the given replacements in the cluster file, applies it, and waits until the change is complete.
  async apply(replacements) {
    const file = `${this.dir}/three.toml`
    let text = readFileSync(file, 'utf8')
    for (const [before, after] of Object.entries(replacements)) text = text.replace(before, after)
    writeFileSync(`${this.dir}/next.toml`, text)
    await this.run('apply', `${this.dir}/next.toml`, '--yes')
  }

  // load stores [key, value] pairs of text.
  async load(pairs) {
    const file = `${this.dir}/load.jsonl`
    writeFileSync(file, pairs.map(([key, value]) => `${JSON.stringify({ key, value })}\n`).join(''))
    await this.run('load', file)
  }

  // multi sends Redis commands to a node as one transaction.
  async multi(name, commands) {
    const [host, port] = this.redis[name].split(':')
    const socket = net.connect(Number(port), host)
    socket.write(['MULTI', ...commands, 'EXEC', 'QUIT', ''].join('\r\n'))
    const replies = await readText(socket)
    if (/^-/m.test(replies)) throw new Error(`the transaction failed: ${replies}`)
  }

  // run executes a dht command.
  run(...args) {
    return promisify(execFile)(this.binary, ['-c', `${this.dir}/three.toml`, ...args])
  }

  stop() {
    for (const node of Object.values(this.nodes)) node.kill('SIGKILL')
  }
}

// keyOf returns a key that belongs to node.
export function keyOf(node) {
  const residue = (hash, key, by) => Number(BigInt(`0x${createHash(hash).update(key).digest('hex')}`) % BigInt(by))
  const owner = key => (residue('md5', key, 2) === 0 ? 'linux' : residue('sha1', key, 3) === 0 ? 'mac' : 'android')
  for (let i = 0; ; i++) if (owner(`${node}-${i}`) === node) return `${node}-${i}`
}
