// Drives the web UI as a user would, and checks what it shows.
import assert from 'node:assert/strict'
import { bySubject, failedGet, resume } from './activity.mjs'
import { copies } from './copies.mjs'
import { Cluster, keyOf, names } from './cluster.mjs'
import { changedElsewhere, changedInFlight, exactBytes, unsaved, uploadBeside } from './editing.mjs'
import { afterCut, deletedKeys, nodeReturns } from './following.mjs'
import {
  brokenCollection, deleteOfUnseenKey, deleteOfUnseenVersion, expiredKey, fullCollection, historyKeepsValue,
  leftoverTTL, oneActionAtATime, overwrittenTTL, spelledTTL, typedTTL,
} from './guards.mjs'
import { login } from './login.mjs'
import { controlCharacters, farExpiry, withoutStorage } from './odd.mjs'
import { Screen, launch } from './screen.mjs'
import { manyTabs, unanswered } from './tabs.mjs'
import { ui } from './ui.mjs'
import { collections, files, images, linkOnPhone, links, neverScript, search, tree } from './values.mjs'

const MARKED_WITHIN = 3000 // milliseconds from killing a node until its card shows it as down

async function cards(screen) {
  for (const name of names) await screen.card(name, 'up')
  await screen.card('linux', 'MD5 is even')
  await screen.card('mac', 'Holds keys whose SHA-1 is divisible by 3, unless linux claims them')
  await screen.card('android', 'Holds keys that no other node claims')
  await screen.card('mac', /127\.0\.0\.1:\d+.*B free/)
  await screen.card('linux', '50.0 % expected')
}

// firstScreen checks that the nodes, the keys, a large editor, the outcome and the live activity need no scrolling.
async function firstScreen(screen) {
  await screen.page.setViewportSize({ width: 1280, height: 800 })
  for (const seen of ['#link', '.card', '#browse-list', '#put', '#explain', '#outcome', '#tail-empty']) {
    const { y, height } = await screen.page.locator(seen).first().boundingBox()
    assert.ok(y + Math.min(height, 16) <= 800, `${seen} begins at ${y}`)
  }
  assert.ok((await screen.page.locator('#value').boundingBox()).height >= 240)
  assert.doesNotMatch(await screen.page.textContent('[data-node=mac]'), /Linux/)
  await screen.page.setViewportSize({ width: 1280, height: 900 })
}

async function putGetExplain(screen) {
  await screen.submit('put', 'greeting', 'hello')
  await screen.shows('#outcome', 'greeting is stored on android')
  assert.equal(await screen.page.textContent('#announce'), 'greeting is stored on android') // for screen readers
  await screen.card('android', /1 key(?!s)/)
  await screen.shows('#browse-list li', /greeting.*on android/) // the list updates by itself
  await screen.shows('#tail li', /update *greeting.*android *stored/)
  await screen.submit('get', 'greeting')
  await screen.edits('hello')
  await screen.shows('#outcome', '5 bytes')
  await screen.submit('explain', 'greeting')
  await screen.shows('#outcome .headline', 'greeting belongs to android: no other rule claims it')
  await screen.shows('.stop:nth-child(1)', '% 2 = 1 → no')
  await screen.shows('.stop:nth-child(2)', '% 3 = 2 → no')
  await screen.shows('.stop.owner', 'found')
  await screen.page.locator('.explanation-lines [marker-end]').waitFor({ state: 'attached' })
}

async function forms(screen, cluster) {
  const raw = Uint8Array.from([0, 255, 254, 65])
  await fetch(`${cluster.pages.mac}v1/keys/%00%FF`, { method: 'PUT', body: raw })
  await screen.page.selectOption('#key-as', 'hex')
  await screen.submit('get', '00 ff')
  await screen.shows('#preview .dump', '00 ff fe 41')
  await screen.page.selectOption('#key-as', 'text')
  for (const key of ['..', 'a/b?c#d%', 'grün/😀']) {
    await screen.submit('put', key, `value of ${key}`)
    await screen.shows('#outcome', `${key} is stored on`)
    await screen.submit('get', key)
    await screen.edits(`value of ${key}`)
  }
  await screen.page.fill('#ttl', 'soon')
  await screen.submit('put', 'greeting')
  await screen.shows('#outcome', 'Invalid request')
  await screen.page.fill('#ttl', '10m')
  await screen.submit('put', 'short', 'lived')
  await screen.shows('#outcome', 'is stored on')
  await screen.submit('get', 'short')
  await screen.shows('#outcome', 'expires')
}

// hostile checks that markup in keys and values is shown as text everywhere.
async function hostile(screen) {
  const key = '<img src=x onerror="document.title=\'owned\'">'
  const value = '</script></pre><script>document.title="owned"</script><b>bold</b>'
  await screen.submit('put', key, value)
  await screen.shows('#outcome', `${key} is stored on`)
  const message = await screen.page.textContent('#announce')
  const owner = names.find(name => message.endsWith(`stored on ${name}`))
  await screen.shows('#tail li', key)
  await screen.submit('get', key)
  await screen.edits(value)
  await screen.submit('explain', key)
  await screen.shows('.explanation-key', key)
  await screen.page.click(`[data-node=${owner}] button`)
  await screen.shows('#browse-list', key)
  assert.equal(await screen.count('img[src="x"], #outcome script, .value b'), 0)
  assert.doesNotMatch(await screen.page.title(), /owned/)
}

async function browse(screen) {
  await screen.page.click('[data-node=android] button')
  await screen.page.locator('#browse-list a', { hasText: /^greeting$/ }).click()
  await screen.shows('#outcome .headline', 'greeting is on android')
  await screen.edits('hello')
  assert.equal(await screen.page.inputValue('#key'), 'greeting')
  assert.equal(await screen.page.inputValue('#value'), 'hello')
  await screen.page.fill('#browse-prefix', 'nothing-begins-so')
  await screen.page.press('#browse-prefix', 'Enter')
  await screen.shows('#browse-note', 'No keys on android contain this text')
}

// browseAll checks the list of all nodes' keys, and their count.
async function browseAll(screen) {
  await screen.page.fill('#browse-prefix', '')
  await screen.page.selectOption('#browse-node', '')
  await screen.page.click('#browse button')
  // The cards and the list update independently. The rows are counted in the same call, because a reload may still
  // replace them.
  const stored = 7 // by the steps above
  const rows = await (await screen.page.waitForFunction(expected => {
    const counts = [...document.querySelectorAll('.keys-count')].map(card => Number(card.textContent))
    const total = counts.reduce((sum, n) => sum + n, 0)
    const sum = document.querySelector('#keys-sum').textContent
    const rows = document.querySelectorAll('#browse-list .leaf').length
    return total === expected && sum === `${expected} keys in all` && rows >= expected && rows
  }, stored)).jsonValue()
  assert.equal(rows, stored)
  await screen.shows('#browse-list li', /greeting.*on android/)
  await screen.shows('#browse-list li', /short.*expires/)
}

const otherClient = (cluster, key, value, method = 'PUT') => fetch(`${cluster.pages.mac}v1/keys/${encodeURIComponent(key)}`, { method, body: value })
const box = screen => Promise.all(['#key', '#value', '#ttl'].map(s => screen.page.inputValue(s)))

// boxFollowsKey checks that choosing another key keeps the value, and says that it is not stored there.
async function boxFollowsKey(screen, cluster) {
  await otherClient(cluster, 'first', 'one')
  await otherClient(cluster, 'second', 'two')
  await screen.submit('get', 'first')
  await screen.edits('one')
  assert.deepEqual(await box(screen), ['first', 'one', ''])
  await screen.page.fill('#key', 'second')
  assert.deepEqual(await box(screen), ['second', 'one', ''])
  await screen.shows('#outcome', 'The editor holds the value of first')
  await screen.shows('#unsaved', 'unsaved')
  await screen.submit('put', 'copy')
  await screen.shows('#outcome', 'copy is stored on')
  assert.equal(await read(cluster, 'copy'), 'one')
  await screen.page.fill('#value', 'typed')
  await screen.page.fill('#key', 'third')
  assert.deepEqual(await box(screen), ['third', 'typed', ''])
  await screen.page.click('#put')
  await screen.shows('#outcome', 'third is stored on')
  await screen.page.fill('#key', 'second')
  await screen.page.press('#key', 'Enter') // asks nothing, because the value is stored under its own key
  await screen.edits('two')
  assert.deepEqual(await box(screen), ['second', 'two', ''])
  const raw = Uint8Array.from([0, 255])
  await otherClient(cluster, 'binary', raw)
  await screen.submit('get', 'binary')
  await screen.shows('#preview .dump', '00 ff')
  await screen.page.click('#put') // must not store the hidden text area
  await screen.shows('#outcome', 'binary is stored on')
  assert.deepEqual(new Uint8Array(await (await fetch(`${cluster.pages.mac}v1/keys/binary`)).arrayBuffer()), raw)
}

const read = async (cluster, key) => (await fetch(`${cluster.pages.mac}v1/keys/${key}`)).text()

// conditionalWrites checks that a put replaces only the version that the user has seen.
async function conditionalWrites(screen, cluster) {
  await otherClient(cluster, 'shared', 'before')
  await screen.submit('get', 'shared')
  await screen.edits('before')
  await screen.submit('put', 'shared', 'mine')
  await screen.shows('#outcome', 'shared is stored on')
  await screen.submit('put', 'shared', 'mine again') // over its own put
  await screen.shows('#outcome .headline', 'shared is stored on')
  await otherClient(cluster, 'shared', 'theirs')
  await screen.submit('put', 'shared', 'mine at last')
  await screen.shows('#outcome .headline', 'Another client has changed shared')
  await screen.shows('.versus > :nth-child(1)', /Yours.*mine at last/)
  await screen.shows('.versus > :nth-child(2)', /Theirs.*theirs/)
  assert.deepEqual(await screen.page.locator('#outcome :is(del, ins)').allTextContents(), ['theirs', 'mine at last'])
  assert.equal(await read(cluster, 'shared'), 'theirs')
  await screen.accessible()
  await screen.page.click('text=Overwrite with mine')
  await screen.shows('#outcome .headline', 'shared is stored on')
  assert.equal(await read(cluster, 'shared'), 'mine at last')
  await otherClient(cluster, 'shared', 'theirs again')
  await screen.submit('put', 'shared', 'mine once more')
  await screen.page.click('text=Keep theirs')
  await screen.page.waitForFunction(() => document.querySelector('#value').value === 'theirs again')
  await otherClient(cluster, 'shared', undefined, 'DELETE')
  await screen.page.click('#put')
  await screen.shows('#outcome .headline', 'Another client has deleted shared')
  await screen.page.click('text=Put mine anyway')
  await screen.shows('#outcome .headline', 'shared is stored on')
  await screen.submit('get', 'not-there')
  await screen.shows('#outcome', 'Nothing is stored under this key')
  await otherClient(cluster, 'not-there', 'theirs')
  await screen.submit('put', 'not-there', 'mine')
  await screen.shows('#outcome .headline', 'Another client has created not-there')
  assert.equal(await read(cluster, 'not-there'), 'theirs')
  await screen.submit('put', 'first', 'unread')
  await screen.shows('#outcome .headline', 'first already exists')
  await screen.page.click('#put') // only the offered button overwrites
  await screen.shows('#outcome .headline', 'first already exists')
  assert.equal(await read(cluster, 'first'), 'one')
  await screen.page.click('#discard')
}

// timeToLive checks that the TTL is shown, and that a put keeps it unless it was edited.
async function timeToLive(screen, cluster) {
  const expires = async () => Number((await fetch(`${cluster.pages.mac}v1/keys/brief`)).headers.get('Dht-Expires'))
  await fetch(`${cluster.pages.mac}v1/keys/brief?ttl=10m`, { method: 'PUT', body: 'x' })
  const at = await expires()
  await screen.submit('get', 'brief')
  await screen.shows('#outcome', /expires in (9 min \d+ s|10 min)/)
  assert.match(await screen.page.inputValue('#ttl'), /^(10m|9m\d+s)$/)
  await screen.submit('put', 'brief', 'y')
  await screen.shows('#outcome', 'brief is stored on')
  assert.equal(await expires(), at)
  await screen.submit('get', 'brief')
  await screen.edits('y')
  await screen.page.fill('#ttl', '1h')
  await screen.page.click('#put')
  await screen.shows('#outcome', 'brief is stored on')
  assert.ok(await expires() > at)
  await screen.page.fill('#key', 'lasting')
  assert.equal(await screen.page.inputValue('#ttl'), '')
  await screen.page.fill('#key', 'brief')
  assert.equal(await screen.page.inputValue('#ttl'), '1h')
}

async function json(screen, cluster) {
  await otherClient(cluster, 'doc', '{"b":[1,12345678901234567890],"a":{},"s":"a\\"{,"}')
  await screen.submit('get', 'doc')
  await screen.edits(await read(cluster, 'doc'))
  await screen.page.click('#format')
  await screen.edits('{\n  "b": [\n    1,\n    12345678901234567890\n  ],\n  "a": {},\n  "s": "a\\"{,"\n}')
  await otherClient(cluster, 'doc', 'theirs')
  await screen.page.click('#put')
  await screen.shows('.versus', 'JSON')
  assert.deepEqual(await screen.page.locator('.json-name').allTextContents(), ['"b"', '"a"', '"s"'])
  await screen.page.click('#discard')
}

async function undo(screen, cluster) {
  await fetch(`${cluster.pages.mac}v1/keys/precious?ttl=1h`, { method: 'PUT', body: 'kept' })
  const expires = (await fetch(`${cluster.pages.mac}v1/keys/precious`)).headers.get('Dht-Expires')
  await screen.submit('delete', 'precious')
  await screen.shows('#outcome .headline', 'precious is deleted from')
  assert.equal((await fetch(`${cluster.pages.mac}v1/keys/precious`)).status, 404)
  await screen.page.click('text=Undo')
  await screen.shows('#outcome .headline', 'precious is stored on')
  const back = await fetch(`${cluster.pages.mac}v1/keys/precious`)
  assert.deepEqual([await back.text(), back.headers.get('Dht-Expires')], ['kept', expires])
  await screen.submit('delete', 'precious')
  await screen.shows('#outcome .headline', 'precious is deleted from')
  await otherClient(cluster, 'precious', 'theirs')
  await screen.page.click('text=Undo')
  await screen.shows('#outcome .headline', 'Another client has created precious')
  assert.equal(await read(cluster, 'precious'), 'theirs')
  await screen.submit('delete', 'never-there')
  await screen.shows('#outcome .headline', 'Nothing to delete: never-there does not exist')
  assert.equal(await screen.count('text=Undo'), 0)
  await screen.shows('#tail li', /update *never-there/) // otherwise it would arrive during the next step's pause
}

async function pauseAndFilter(screen) {
  await screen.page.click('#tail-pause')
  await screen.submit('put', 'while-paused', 'x')
  await screen.shows('#tail-sum', 'paused, 1 waiting')
  assert.equal(await screen.page.locator('#tail', { hasText: 'while-paused' }).count(), 0)
  await screen.page.fill('#tail-text', 'paused') // filtering does not resume the tail
  await screen.page.fill('#tail-text', '')
  await screen.shows('#tail-sum', 'paused, 1 waiting')
  assert.equal(await screen.page.locator('#tail', { hasText: 'while-paused' }).count(), 0)
  await screen.page.click('#tail-pause')
  await screen.shows('#tail', 'while-paused')
  await screen.page.fill('#tail-text', 'while-')
  await screen.page.waitForFunction(() => document.querySelectorAll('#tail > li').length === 1)
  await screen.page.selectOption('#tail-op', 'get')
  await screen.shows('#tail-empty', 'No lines match the filter')
  await screen.page.fill('#tail-text', '')
  await screen.page.selectOption('#tail-op', '')
  await screen.page.click('#tail-clear')
  await screen.shows('#tail-sum', '0 lines')
}

async function nodeDies(screen, cluster) {
  const key = keyOf('mac')
  await screen.submit('put', key, 'kept')
  await screen.shows('#outcome', 'is stored on mac')
  await cluster.kill('mac')
  const died = Date.now()
  await screen.card('mac', /down.*127\.0\.0\.1:\d+last seen \d s ago/)
  const took = Date.now() - died
  assert.ok(took < MARKED_WITHIN, `the card changed after ${took} ms`)
  await screen.shows('#nodes-sum', '2 of 3 up')
  assert.equal(await screen.page.textContent('#link'), 'mac is down')
  await screen.submit('get', key)
  await screen.shows('#outcome', 'This key is offline')
  // In the first seconds the put may still be sent. Once its owner is known to be down, it is not.
  const failed = screen.page.waitForResponse(r => r.request().method() === 'PUT' && r.status() > 500)
  await screen.submit('put', key, 'changed')
  const { code } = await (await failed).json()
  await screen.shows('#outcome', code === 'unknown' ? 'The outcome is not known' : 'Nothing was done')
  await screen.answer('accept', () => screen.submit('get', keyOf('linux')))
  await screen.shows('#outcome', 'Nothing is stored under this key')
  await screen.page.click('[data-node=mac] button')
  await screen.shows('#browse-note', 'mac is down')
  await cluster.up('mac')
  await screen.card('mac', /up/)
  await screen.shows('#nodes-sum', 'all 3 up')
  await screen.submit('get', key)
  await screen.edits('kept')
}

async function serverDies(screen, cluster) {
  await cluster.kill('linux')
  await screen.shows('#link', 'disconnected')
  await screen.shows('#banner', 'linux has not responded since')
  await screen.card('linux', 'no response')
  await screen.card('mac', 'unknown')
  await screen.submit('get', 'greeting')
  await screen.shows('#outcome', 'Not sent')
  assert.deepEqual(await screen.page.locator('#banner a').evaluateAll(links => links.map(a => [a.textContent, a.href])),
    [['mac', cluster.pages.mac], ['android', cluster.pages.android]])
  await screen.accessible()
  const [tab] = await Promise.all([screen.page.context().waitForEvent('page'), screen.page.click('#banner a', { modifiers: ['Control'] })])
  await tab.locator('#facts', { hasText: 'served by mac' }).waitFor()
  await tab.close()
  await cluster.up('linux')
  await screen.shows('#link', 'live')
  await screen.card('linux', 'up')
  assert.equal(await screen.page.isVisible('#banner'), false)
}

async function explanationFollowsNodes(screen, cluster) {
  await screen.submit('explain', keyOf('mac'))
  await screen.shows('.stop.owner', 'the owner has')
  await cluster.kill('mac')
  await screen.shows('.stop.owner', 'the owner is offline')
  await cluster.up('mac')
  await screen.shows('.stop.owner', 'the owner has')
}

async function keyboardOnly(screen, cluster) {
  await screen.page.goto(cluster.pages.linux)
  await screen.shows('#link', 'live')
  const keyboard = screen.page.keyboard
  await keyboard.press('Tab')
  assert.equal(await screen.page.evaluate(() => document.activeElement.className), 'skip')
  await keyboard.press('Enter')
  await keyboard.type('by-hand')
  await keyboard.press('Tab')
  await keyboard.press('Tab')
  await keyboard.type('typed')
  await keyboard.press('Control+Enter')
  await screen.shows('#outcome', 'by-hand is stored on')
  for (const seen of ['#outcome .headline', 'label[for=key]']) {
    const [header, top] = await screen.page.evaluate(s => [document.querySelector('header').getBoundingClientRect().bottom, document.querySelector(s).getBoundingClientRect().top], seen)
    assert.ok(top >= header, `${seen} begins at ${top}, below the header that ends at ${header}`)
  }
  await keyboard.press('Shift+Tab')
  await keyboard.press('Shift+Tab')
  await keyboard.press('Enter')
  await screen.shows('#outcome', 'by-hand is on')
  await screen.edits('typed')
}

async function deletes(screen) {
  await screen.submit('delete', 'greeting')
  await screen.shows('#outcome', 'greeting is deleted from android')
  await screen.submit('get', 'greeting')
  await screen.shows('#outcome', 'Nothing is stored under this key')
}

// deleteKeepsCondition checks that a delete that fails is repeated without its condition only at the user's request.
async function deleteKeepsCondition(screen, cluster) {
  for (const code of ['late', 'stale-map', 'refused']) {
    await otherClient(cluster, 'guarded', 'seen')
    await screen.submit('get', 'guarded')
    await screen.edits('seen')

    await screen.page.route('**/v1/keys/guarded', async route => {
      await otherClient(cluster, 'guarded', 'unseen')
      await route.fulfill({ status: 409, json: { code, error: `the node says ${code}` } })
    }, { times: 1 })
    await screen.page.click('#delete')
    await screen.shows('#outcome', `node says ${code}`)
    assert.equal(await read(cluster, 'guarded'), 'unseen')
    assert.equal(await screen.page.locator('text=Delete unconditionally').count(), code === 'refused' ? 1 : 0)
  }
  await screen.page.click('text=Delete unconditionally')
  await screen.shows('#outcome', 'guarded is deleted from')
}

// phone checks that long keys and values do not widen the page, and that scrolling panels do not lengthen it.
async function phone(screen, cluster) {
  await Promise.all(Array.from({ length: 100 }, (_, i) => fetch(`${cluster.pages.linux}v1/keys/${i}`, { method: 'PUT', body: 'x' })))
  await screen.shows('.card .share', '% of all keys')
  await screen.submit('put', 'k'.repeat(1000), 'v'.repeat(5000))
  await screen.shows('#outcome', 'is stored on')
  await screen.shows('#tail li', 'kkkk')
  for (const [verb, message] of [['get', 'is on'], ['explain', 'belongs to']]) {
    await screen.page.click(`#${verb}`)
    await screen.shows('#outcome .headline', message)
    const [width, height] = await screen.size()
    assert.equal(width, 390)
    assert.ok(height < 6000, `${height} pixels long`)
  }
}

// notShown checks that skipped lines are not described as lost data.
async function notShown(screen) {
  const loss = { time: new Date().toISOString(), lost: 9615, detail: 'too many events to show' }
  await screen.page.route('**/v1/events', route => route.fulfill({ contentType: 'text/event-stream', body: `event: lost\ndata: ${JSON.stringify(loss)}\n\n` }))
  await screen.page.reload()
  await screen.shows('#tail li', '9,615 lines not shown')
  await screen.shows('#tail-sum', '9,615 not shown')
  assert.doesNotMatch(await screen.page.textContent('main'), /\blost\b/)
  await screen.page.unroute('**/v1/events')
}

// repeatStatus runs in a page, and replaces its feed by one that stays open. A route could only send one that ends.
function repeatStatus(status) {
  const realFetch = fetch
  const event = new TextEncoder().encode(`event: status\ndata: ${JSON.stringify(status)}\n\n`)
  const start = feed => setInterval(() => feed.enqueue(event), 200)
  window.fetch = async (url, options) => (url.startsWith('v1/events') ? new Response(new ReadableStream({ start })) : realFetch(url, options))
}

// manyNodes checks the layout with many nodes whose names and rules have the maximum length.
async function manyNodes(screen) {
  const node = i => ({ name: `node-${i}-`.padEnd(63, 'n'), rule: `prefix "${'p'.repeat(120)}${i}"`, up: i > 2, full_disk: i === 10, pinned: true, keys: i, misplaced: 0, share: 0.1, expected: 0.1, bytes: 1, reads_per_s: 0, writes_per_s: 0, p50_us: 0, p99_us: 0 })
  const verdict = { text: 'Some keys are unavailable.', available: false }
  const status = { cluster: 'c'.repeat(63), epoch: 1, copies: 1, node: node(0).name, verdict, nodes: Array.from({ length: 12 }, (_, i) => node(i)) }
  await screen.page.addInitScript(repeatStatus, status)
  await screen.page.reload()
  await screen.card(node(11).name, 'up')
  await screen.card(node(10).name, 'full disk')
  const [width] = await screen.size()
  assert.equal(width, screen.page.viewportSize().width)
  const top = await screen.page.$eval('#browse-scroll', keys => keys.getBoundingClientRect().top + scrollY)
  assert.ok(top < screen.page.viewportSize().height - 100, `the keys begin at ${top}`)
}

async function accessible(screen) {
  await screen.submit('explain', 'greeting')
  await screen.shows('.stops', 'android')
  await screen.accessible()
}

const [dir] = process.argv.slice(2)
const cluster = await Cluster.start(`${dir}/dht`, dir)
const browser = await launch()
try {
  // Reduced motion, because the checks measure positions and smooth scrolling takes time.
  const desktop = await Screen.open(browser, cluster.pages.linux, { viewport: { width: 1280, height: 900 }, reducedMotion: 'reduce' })
  const steps = [
    cards, firstScreen, putGetExplain, forms, hostile, browse, browseAll, boxFollowsKey, conditionalWrites, timeToLive,
    json, undo, pauseAndFilter, nodeDies, serverDies, keyboardOnly, deletes, deleteKeepsCondition, links, unsaved,
    changedElsewhere, changedInFlight, exactBytes, uploadBeside, files, images, neverScript, collections,
    brokenCollection, typedTTL, expiredKey, oneActionAtATime, bySubject, resume, failedGet, nodeReturns, deletedKeys,
    afterCut, tree, search, spelledTTL, leftoverTTL, overwrittenTTL, fullCollection, deleteOfUnseenKey,
    deleteOfUnseenVersion, historyKeepsValue, farExpiry, controlCharacters, explanationFollowsNodes, manyTabs, unanswered,
  ]
  for (const step of steps) {
    console.time(step.name)
    await step(desktop, cluster)
    console.timeEnd(step.name)
  }
  await withoutStorage(browser, cluster)
  const small = await Screen.open(browser, cluster.pages.mac, { viewport: { width: 390, height: 844 }, isMobile: true, hasTouch: true, colorScheme: 'dark' })
  await linkOnPhone(small, cluster) // first, because phone fills the first page of the tree
  await phone(small, cluster)
  assert.deepEqual([...desktop.problems, ...small.problems], [])
  for (const screen of [desktop, small]) {
    await accessible(screen)
    await notShown(screen)
    await manyNodes(screen)
  }
  await copies(browser, `${dir}/dht`, `${dir}/copies`)
  await ui(browser, `${dir}/dht`, `${dir}/ui`)
  await login(browser, `${dir}/dht`, `${dir}/login`)
  console.log('web UI: all checks passed on the desktop and the phone')
} finally {
  await browser.close()
  cluster.stop()
}
