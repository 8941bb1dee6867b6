// Bottleneck keeps its state in hashes and sorted sets, and wakes its clients by pub/sub.
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import Bottleneck from 'bottleneck'

const jobsPerClient = 10
const maxConcurrent = 2

// If a client takes over a second to use free capacity, as on a busy machine, the others date its last contact to 1970.
// With a shorter timeout it would then be removed. Bottleneck cannot recover from that on Redis 7 either, because it does
// not expect "ERR" before UNKNOWN_CLIENT.
const clientTimeout = Number.MAX_SAFE_INTEGER

// bottleneck checks that the clients of all nodes share one limit. The cluster needs several copies and a bus.
export async function bottleneck(ports) {
  const limiters = ports.map(port => new Bottleneck({
    id: 'api', maxConcurrent, clientTimeout, datastore: 'ioredis', clientOptions: { host: '127.0.0.1', port, db: 2 },
  }))
  const errors = []
  for (const limiter of limiters) limiter.on('error', error => errors.push(error))
  await Promise.all(limiters.map(limiter => limiter.ready()))

  let running = 0
  async function job() {
    running++
    assert.ok(running <= maxConcurrent, `${running} jobs run at once`)
    await sleep(20)
    running--
  }
  await Promise.all(limiters.flatMap(limiter => Array.from({ length: jobsPerClient }, () => limiter.schedule(job))))

  assert.equal(await limiters[0].done(), jobsPerClient * limiters.length)
  assert.deepEqual(errors, [])
  await Promise.all(limiters.map(limiter => limiter.disconnect()))
}
