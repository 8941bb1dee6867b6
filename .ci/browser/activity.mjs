// Checks of the live activity.
import assert from 'node:assert/strict'
import { keyOf } from './cluster.mjs'
import { eventually } from './machine.mjs'
import { put, url } from './values.mjs'

const LONG_KEY = 'a-key-that-is-far-too-long-for-one-line-of-the-narrow-column/with-its-own-end'

export async function bySubject(screen, cluster) {
  const { page } = screen
  const subjects = () => page.locator('#tail .kind').allTextContents()
  await page.click('#tail-clear')
  await cluster.run('put', LONG_KEY, 'x')
  await cluster.run('get', LONG_KEY)
  await screen.shows('#tail li', /dht\.get.*with-its-own-end.*found.* and .*not-stored/)
  assert.ok(await page.$eval('#tail button.key', key => key.scrollWidth <= key.clientWidth), 'the key is cut')
  await page.fill('#tail-text', LONG_KEY)

  for (const [pattern, want] of [
    ['dht.put', ['dht.put']],
    ['dht.>', ['dht.get', 'dht.put']],
    ['dht.node.*.get', []],
    ['*.get', ['dht.get']],
    ['dht.event.*.put', ['dht.put']],
  ]) {
    await page.fill('#tail-subject', pattern)
    await eventually(async () => assert.deepEqual(await subjects(), want))
  }

  // The page refuses a pattern in the words of dht monitor.
  await page.fill('#tail-subject', 'dht.p*')
  const { stderr } = await cluster.run('monitor', 'dht.p*').catch(err => err)
  await screen.shows('#tail-problem', stderr.match(/pattern .*/)[0])
  await screen.accessible()
  await page.fill('#tail-subject', '')
  await page.fill('#tail-text', '')
  await screen.lacks('#tail-problem', /./)
}

// resume checks that a line which matches the filter outlasts many that do not.
export async function resume(screen, cluster) {
  const { page } = screen
  await page.click('#tail-clear')
  await page.fill('#tail-text', 'the-rare-one')
  await page.click('#tail-pause')
  await put(cluster, 'the-rare-one', 'x')
  await screen.shows('#tail-sum', 'paused, 1 waiting')

  const received = async () => Number((await page.textContent('#tail-sum')).match(/^[\d,]+/)[0].replace(',', ''))
  while (await received() < 400) await fetch(url(cluster, 'common'))
  await page.click('#tail-pause')
  await screen.shows('#tail li', 'the-rare-one')
  await page.fill('#tail-text', '')
}

// getFails repeats a get of key until the page shows a line of its failure, and returns the lines of key. In the first
// seconds after a node's death, a get may still wait for it.
async function getFails(screen, cluster, key) {
  await eventually(async () => assert.equal((await fetch(url(cluster, key))).status, 503))
  await screen.page.click('#tail-clear')
  await screen.submit('get', key)
  await screen.shows('#outcome', 'This key is offline')
  await screen.shows('#tail li[data-kind=get] .verdict', /./)
  return screen.page.locator('#tail li[data-kind=get]')
}

export async function failedGet(screen, cluster) {
  await cluster.kill('mac')
  await screen.card('mac', 'down')
  const lines = await getFails(screen, cluster, keyOf('mac'))
  for (const text of await lines.allTextContents()) assert.match(text, /✕.*mac/)
  assert.doesNotMatch((await lines.allTextContents()).join(), /linux *(silent|error)/)
  await cluster.up('mac')
  await screen.shows('#link', 'live')
}

// noQuorum checks that one owner's answer is not shown as a success, at three copies.
export async function noQuorum(screen, cluster, key) {
  await Promise.all(['mac', 'android'].map(name => cluster.kill(name)))
  await screen.shows('#link', '2 nodes down')
  const lines = await getFails(screen, cluster, key)
  await screen.shows('#tail .verdict', 'too few of the nodes')
  assert.equal(await lines.locator('.good').count(), 0)

  await screen.submit('explain', key)
  await screen.shows('#outcome', 'The key is unavailable')
  await screen.shows('.stop.owner', /linux.*unconfirmed/)
  await Promise.all(['mac', 'android'].map(name => cluster.up(name)))
  await screen.shows('#link', 'live')
  await screen.shows('.stop.owner', /linux.*found/)
  assert.doesNotMatch(await screen.page.textContent('#outcome'), /unavailable/)
}
