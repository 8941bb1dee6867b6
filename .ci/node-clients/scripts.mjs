// Lock and rate-limiter libraries use Lua scripts. Each is tested with eight concurrent clients on three nodes.
import assert from 'node:assert/strict'
import Redis from 'ioredis'
import { RedisStore } from 'rate-limit-redis'
import { RateLimiterRedis } from 'rate-limiter-flexible'
import { Mutex } from 'redis-semaphore'
import Redlock from 'redlock'
import Redlock4 from 'redlock4'
import { createClient } from 'redis'

// criticalSection returns a function that fails if two callers run it at once.
function criticalSection() {
  let inside = 0
  return async () => {
    assert.equal(++inside, 1, 'two clients hold the lock')
    await new Promise(done => setTimeout(done, 1))
    inside--
  }
}

async function redlock(clients) {
  const work = criticalSection()
  await Promise.all(clients.map(async client => {
    const locks = new Redlock([client], { retryCount: 2000, retryDelay: 5, retryJitter: 5 })
    for (let i = 0; i < 3; i++) {
      let lock = await locks.acquire(['redlock'], 60_000)
      await work()
      lock = await lock.extend(60_000)
      await lock.release()
    }
  }))
}

async function redlock4(clients) {
  const work = criticalSection()
  await Promise.all(clients.map(async client => {
    const locks = new Redlock4([client], { retryCount: 2000, retryDelay: 5, retryJitter: 5 })
    for (let i = 0; i < 3; i++) {
      const lock = await locks.lock('redlock4', 60_000)
      await work()
      await (await lock.extend(60_000)).unlock()
    }
  }))
}

// The store of express-rate-limit gives each hit a unique number.
async function expressLimiter(clients) {
  const hits = []
  await Promise.all(clients.map(async client => {
    const store = new RedisStore({ sendCommand: (...words) => client.call(...words) })
    await store.init({ windowMs: 3_600_000 })
    for (let i = 0; i < 5; i++) hits.push((await store.increment('visitor')).totalHits)
  }))
  assert.deepEqual(hits.sort((a, b) => a - b), Array.from({ length: 5 * clients.length }, (_, i) => i + 1))
}

async function semaphore(clients) {
  const work = criticalSection()
  await Promise.all(clients.map(async client => {
    for (let i = 0; i < 3; i++) {
      const mutex = new Mutex(client, 'semaphore', { acquireTimeout: 60_000, retryInterval: 5, lockTimeout: 60_000 })
      await mutex.acquire()
      await work()
      await mutex.release()
    }
  }))
}

async function limiter(clients, keyPrefix, options) {
  let allowed = 0
  await Promise.all(clients.map(async storeClient => {
    const limit = new RateLimiterRedis({ storeClient, keyPrefix, points: 10, duration: 3600, ...options })
    for (let i = 0; i < 5; i++) {
      await limit.consume('visitor').then(() => allowed++, refused => assert.ok(refused.msBeforeNext > 0, refused))
    }
  }))
  assert.equal(allowed, 10)
}

export async function scripts(ports) {
  const port = i => ports[i % ports.length]
  const eight = Array.from({ length: 8 }, (_, i) => new Redis(port(i), '127.0.0.1'))
  await redlock(eight)
  await redlock4(eight)
  await semaphore(eight)
  await expressLimiter(eight)
  await limiter(eight, 'ioredis')
  await Promise.all(eight.map(client => client.quit()))
  const others = Array.from({ length: 8 }, (_, i) => createClient({ url: `redis://127.0.0.1:${port(i)}` }))
  await Promise.all(others.map(client => client.connect()))
  await limiter(others, 'node-redis', { useRedisPackage: true })
  await Promise.all(others.map(client => client.close()))
}
