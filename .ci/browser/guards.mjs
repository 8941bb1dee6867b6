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

export async function spelledTTL(screen, cluster) {
  await screen.submit('get', 'spelled')
  await screen.edits('')
  await screen.page.fill('#ttl', '1 h 29 min')
  await screen.page.click('#put')
  await screen.shows('#outcome', /expires in 1 h 2[89] min/)
  assert.ok(await expiry(cluster, 'spelled') < Date.now() + 89.5 * 60_000)

  await screen.page.fill('#ttl', '1 2h')
  await screen.page.click('#put')
  await screen.shows('#outcome', 'Invalid request')
  await screen.page.click('#discard')
}

// leftoverTTL checks that the time which was left when a key was opened does not become its next TTL.
export async function leftoverTTL(screen, cluster) {
  await fetch(`${url(cluster, 'brief')}?ttl=2s`, { method: 'PUT', body: 'theirs' })
  await screen.submit('get', 'brief')
  await screen.edits('theirs')
  await screen.shows('#stale', 'has expired since you opened it')
  await screen.page.fill('#value', 'mine')
  await screen.page.click('#put')
  await screen.shows('#outcome', 'Unless you change the TTL, your value does not expire')
  assert.equal(await screen.page.inputValue('#ttl'), '')
  await screen.page.click('text=Put mine anyway')
  await screen.shows('#outcome', 'brief is stored on')
  assert.deepEqual([String(await stored(cluster, 'brief')), await expiry(cluster, 'brief')], ['mine', 0])

  // A TTL that another client has renewed stays.
  await fetch(`${url(cluster, 'brief')}?ttl=2s`, { method: 'PUT', body: 'session' })
  await screen.page.click('#get')
  await screen.edits('session')
  await fetch(`${url(cluster, 'brief')}?ttl=1h`, { method: 'PUT', body: 'renewed' })
  const renewed = await expiry(cluster, 'brief')
  await screen.shows('#outcome', /expired/)
  await screen.page.fill('#value', 'edited')
  await screen.page.click('#put')
  await screen.shows('#outcome', 'Another client has changed brief')
  await screen.page.fill('#value', 'merged')
  await screen.answer('dismiss', () => screen.page.click('text=Keep theirs'))
  await screen.page.click('text=Overwrite with mine')
  await screen.shows('#outcome', 'brief is stored on')
  assert.deepEqual([String(await stored(cluster, 'brief')), await expiry(cluster, 'brief')], ['merged', renewed])
}

// overwrittenTTL checks that a put after a conflict has the typed TTL, or else the expiry time of what it replaces.
export async function overwrittenTTL(screen, cluster) {
  const { page } = screen
  const renew = (ttl, body) => fetch(`${url(cluster, 'lease')}?ttl=${ttl}`, { method: 'PUT', body })
  await renew('1m', 'first')
  await screen.submit('get', 'lease')
  await screen.edits('first')
  await page.fill('#value', 'mine')
  await renew('10m', 'second')
  await page.click('#put')
  await screen.shows('#outcome', /second.*your value keeps their expiry time/s)

  await renew('2h', 'third')
  const renewed = await expiry(cluster, 'lease')
  await page.click('text=Overwrite with mine')
  await screen.shows('#outcome', 'third')
  assert.match(await page.inputValue('#ttl'), /^(2h|1h59m)/)
  await page.click('text=Overwrite with mine')
  await screen.shows('#outcome', 'lease is stored on')
  assert.deepEqual([String(await stored(cluster, 'lease')), await expiry(cluster, 'lease')], ['mine', renewed])

  await renew('1h', 'fourth')
  await page.fill('#value', 'for ever')
  await page.click('#put')
  await screen.shows('#outcome', 'fourth')
  await page.fill('#ttl', '')
  await page.click('text=Overwrite with mine')
  await screen.shows('#outcome', 'lease is stored on')
  assert.deepEqual([String(await stored(cluster, 'lease')), await expiry(cluster, 'lease')], ['for ever', 0])

  // The expiry time of another key's conflict stays with that key.
  await fetch(`${url(cluster, 'other-lease')}?ttl=2h`, { method: 'PUT', body: 'other' })
  await page.fill('#key', 'other-lease')
  await page.click('#put')
  await screen.shows('#outcome', 'other-lease already exists')
  await page.fill('#key', 'lease')
  assert.equal(await page.inputValue('#ttl'), '')
}

export async function fullCollection(screen, cluster) {
  const hash = size => `{"$dht":"hash","value":{"a":"${'x'.repeat(size)}"}}`
  await screen.submit('put', 'overfull', hash(300_000))
  await screen.shows('#outcome', 'This hash is too large for Redis clients')
  assert.equal((await fetch(url(cluster, 'overfull'))).status, 404)
  await screen.page.click('text=Store it anyway')
  await screen.shows('#outcome', 'overfull is stored on')

  // Like a Redis client, the editor may shrink it.
  await screen.page.fill('#value', hash(290_000))
  await screen.page.click('#put')
  await screen.shows('#outcome', 'overfull is stored on')
  assert.equal(String(await stored(cluster, 'overfull')), hash(290_000))
}

export async function deleteOfUnseenKey(screen, cluster) {
  for (const verb of ['get', 'explain', 'history']) {
    const key = `newcomer-${verb}`
    await screen.submit(verb, key)
    await screen.shows('#outcome', /Nothing is stored|absent|0 versions/)
    await put(cluster, key, 'unseen')
    await screen.page.click('#edit')
    await screen.page.click('#delete')
    await screen.shows('#outcome', `Another client has created ${key}`)
    assert.equal(String(await stored(cluster, key)), 'unseen')
    await screen.page.click('text=Delete anyway')
    await screen.shows('#outcome', `${key} is deleted from`)
  }
}

// deleteOfUnseenVersion checks that Delete respects what Explain or History has shown while the editor has another key.
export async function deleteOfUnseenVersion(screen, cluster) {
  const { page } = screen
  await put(cluster, 'other', 'carried')
  for (const [verb, shows] of [['explain', 'belongs to'], ['history', /versions? of/]]) {
    const key = `changing-${verb}`
    const inspect = async () => {
      await put(cluster, key, 'shown')
      await screen.submit('get', 'other')
      await screen.edits('carried')
      await page.fill('#key', key)
      await page.click(`#${verb}`)
      await screen.shows('#outcome', shows)
      await page.click('#edit')
    }

    await inspect()
    await page.click('#delete')
    await screen.shows('#outcome', `${key} is deleted from`)

    await inspect()
    await put(cluster, key, 'unseen')
    await page.click('#delete')
    await screen.shows('#outcome', `Another client has changed ${key}`)
    assert.equal(String(await stored(cluster, key)), 'unseen')
  }
  await page.click('#discard')
}

// historyKeepsValue checks that the editor keeps a value that is stored under no key, or under another one.
export async function historyKeepsValue(screen, cluster) {
  const { page } = screen
  const visitHistory = async () => {
    await page.click('#history')
    await screen.shows('#outcome', /versions? of/)
    await page.click('#edit')
    await screen.edits('only copy')
  }
  await put(cluster, 'vanishing', 'only copy')
  await screen.submit('get', 'vanishing')
  await screen.edits('only copy')
  await fetch(url(cluster, 'vanishing'), { method: 'DELETE' })
  await visitHistory()

  await page.fill('#key', 'elsewhere')
  await visitHistory()
  await page.click('#discard')
}
