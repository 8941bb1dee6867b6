// Checks that the editor does what it says.
import assert from 'node:assert/strict'
import { put, stored, url } from './values.mjs'

const expiry = async (cluster, key) => Number((await fetch(url(cluster, key))).headers.get('Dht-Expires'))

export async function typedTTL(screen, cluster) {
  const { page } = screen
  const putFor = async ttl => {
    await page.fill('#ttl', ttl)
    await page.press('#ttl', 'Enter')
    await screen.shows('#outcome', 'renewed is stored on')
    return expiry(cluster, 'renewed')
  }
  await page.fill('#key', 'renewed')
  await page.click('#discard')

  const first = await putFor('20m')
  await screen.shows('#outcome', /expires in (19 min|20 min)/)
  assert.ok(await putFor('20m') > first, 'the same TTL was not applied again')
  assert.equal(await putFor('none'), 0)
  assert.doesNotMatch(await page.textContent('#outcome'), /expires/)
}

export async function expiredKey(screen, cluster) {
  const { page } = screen
  await page.fill('#key', 'fleeting')
  await page.fill('#ttl', '2s')
  await page.click('#put')
  await screen.shows('#outcome', 'fleeting has expired')
  await screen.shows('#stale', 'has expired since you opened it')
  for (const verb of ['put', 'delete', 'get']) {
    await page.click(`#${verb}`)
    await screen.shows('#outcome .headline', 'fleeting has expired')
  }
  assert.equal((await fetch(url(cluster, 'fleeting'))).status, 404)
}

export async function brokenCollection(screen, cluster) {
  const { page } = screen
  const hash = '{"$dht":"hash","value":{"age":"41"}}'
  await put(cluster, 'person', hash)
  await screen.submit('get', 'person')
  await page.click('#as-json')

  for (const [text, place, marked] of [
    ['{"$dht":"hash","value":{"age":"42",}}', 'Line 1, column 36: expected a string', '}'],
    ['{"$dht":"hash","value":{\n"age":42}}', 'Line 2, column 7: expected a string', '42'],
    ['{"$dht":"hash","value":{"age":"base64:!"}}', 'expected valid base64', '"base64:!"'],
    ['{"$dht":"zset","value":{"age":"old"}}', 'expected a score', '"old"'],
    ['{"$dht":"hash","value":{"age":"\\ud83d"}}', 'expected both halves', '"\\ud83d"'],
    ['{"$dht":"hash","value":{}}', 'delete the key instead', '}'],
    [`${hash},`, 'expected nothing more', ','],
    ['plain', 'Line 1, column 1', 'plain'],
  ]) {
    await page.fill('#value', text)
    await page.click('#put')
    await screen.shows('#outcome', 'This is not a valid hash')
    await screen.shows('#outcome', place)
    assert.equal(await page.$eval('#value', area => area.value.slice(area.selectionStart, area.selectionEnd)), marked)
    assert.equal(String(await stored(cluster, 'person')), hash)
  }
  await screen.accessible()
  await page.click('text=Store it as a string')
  await screen.shows('#outcome', 'person is stored on')
  assert.equal(String(await stored(cluster, 'person')), 'plain')
}

export async function oneActionAtATime(screen, cluster) {
  const { page } = screen
  await put(cluster, 'twice', 'kept')
  await screen.submit('get', 'twice')
  await screen.edits('kept')

  // The second Enter arrives while the first put is under way.
  const held = []
  await page.route(url(cluster, 'twice'), route => held.push(route))
  const sent = page.waitForRequest(url(cluster, 'twice'))
  await page.press('#ttl', 'Enter')
  await sent
  await page.press('#ttl', 'Enter')
  await page.click('#delete', { force: true })
  await page.evaluate(() => fetch('healthz')) // sent after any further write
  assert.equal(held.length, 1)
  await held[0].continue()
  await page.unroute(url(cluster, 'twice'))
  await screen.shows('#outcome', 'twice is stored on')

  await page.dblclick('#delete', { delay: 50 })
  await screen.shows('#outcome', 'twice is deleted from')
  await page.press('#delete', 'Enter')
  await screen.shows('#outcome', 'twice is deleted from')
  await page.click('#outcome >> text=Undo')
  await screen.shows('#outcome', 'twice is stored on')
  assert.equal(String(await stored(cluster, 'twice')), 'kept')
}
