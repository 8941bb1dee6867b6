import { once } from 'node:events'
import net from 'node:net'

// freeAddresses holds all ports until it has found them all, so that they differ.
export async function freeAddresses(n) {
  const servers = Array.from({ length: n }, () => net.createServer().listen(0, '127.0.0.1'))
  await Promise.all(servers.map(server => once(server, 'listening')))
  const addresses = servers.map(server => `127.0.0.1:${server.address().port}`)
  await Promise.all(servers.map(server => once(server.close(), 'close')))
  return addresses
}
