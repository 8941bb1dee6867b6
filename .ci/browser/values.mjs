// Checks of the key tree, links to keys, uploads, downloads and previews.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'

export const MAX_VALUE = 1040384
const TREE_WITHIN = 3000 // milliseconds to list a level, however many keys are below it

export const url = (cluster, key) => `${cluster.pages.linux}v1/keys/${encodeURIComponent(key)}`
export const put = (cluster, key, body) => fetch(url(cluster, key), { method: 'PUT', body })
export const stored = async (cluster, key) => Buffer.from(await (await fetch(url(cluster, key))).arrayBuffer())
const fragment = screen => new URL(screen.page.url()).hash

export async function tree(screen, cluster) {
  const { page } = screen
  const names = selector => page.locator(`#browse-list ${selector}`).allTextContents()
  const subtree = name => page.locator('#browse-list .subtree', { hasText: new RegExp(`^${name}$`) })
  await cluster.load(Array.from({ length: 100_000 }, (_, i) => [`big/${i % 50}/${String(i).padStart(6, '0')}`, 'x']))
  await put(cluster, 'big/', 'the prefix is a key too')
  await page.goto(cluster.pages.linux)
  await subtree('big/').waitFor()
  const begun = Date.now()
  await subtree('big/').click()
  await subtree('9/').waitFor()
  assert.ok(Date.now() - begun < TREE_WITHIN, `50 subtrees took ${Date.now() - begun} ms`)
  assert.equal((await names('ol .subtree')).length, 50)
  assert.deepEqual(await names('ol a'), ['big/'])
  await subtree('7/').press('ArrowRight')
  await screen.shows('#browse-list ol ol a', '000007')
  assert.equal((await names('ol ol a')).length, 100)
  await page.click('#browse-list ol ol .more button')
  await screen.shows('#browse-list ol ol a', '009957')
  assert.deepEqual(await names('ol ol a'), Array.from({ length: 200 }, (_, i) => String(7 + 50 * i).padStart(6, '0')))
  await page.click('#browse-list a[title="big/7/000057"]')
  await screen.shows('#outcome .headline', 'big/7/000057 is on')
  await put(cluster, 'big/new', 'x') // an open level follows changes, and those below it stay open
  await screen.shows('#browse-list ol a', /^new$/)
  assert.equal((await names('ol ol a')).length, 200)
  await subtree('big/').click()
  assert.equal(await screen.count('#browse-list ol'), 0)
  await page.fill('#browse-prefix', 'big/4')
  await subtree('big/49/').waitFor()
  assert.equal((await names('.subtree')).length, 11)
}

// search runs after tree, so it has to pass 100,000 keys.
export async function search(screen, cluster) {
  const { page } = screen
  for (const key of ['a/Needle/1', 'needles/1', 'z/a-needle']) await put(cluster, key, 'x')
  await page.fill('#browse-prefix', 'needle')
  await page.locator('#browse-matches a', { hasText: 'z/a-needle' }).waitFor({ timeout: 60_000 })
  await screen.shows('#keys-sum', /^found 1 folder and 2 keys$/)
  assert.deepEqual(await page.locator('#browse-scroll bdi').allTextContents(), ['needles/', 'a/Needle/1', 'z/a-needle'])
  await page.click('#browse-matches a')
  await screen.shows('#outcome .headline', 'a/Needle/1 is on')
  await page.fill('#browse-prefix', '/0/')
  await screen.shows('#keys-sum', 'found 100 keys so far')
  await page.click('#browse-matches .more button')
  await screen.shows('#keys-sum', 'found 200 keys so far')
  // The page may repeat a search at any time, so it is not enough to fail the next request.
  const searches = /contains=eedle/
  await page.route(searches, route => route.fulfill({ status: 503, json: { code: 'busy', error: 'busy' } }))
  await page.fill('#browse-prefix', 'eedle')
  await screen.shows('#keys-sum', 'the search did not finish')
  await page.unroute(searches)
  await page.fill('#browse-prefix', '')
  await screen.shows('#keys-sum', /^100,0\d\d keys in all$/)
}

export async function collections(screen, cluster) {
  const { page } = screen
  const cells = () => page.locator('#preview td:visible').allTextContents()
  for (const [type, elements, want] of [
    ['hash', '{"a":1}', []], // not a collection
    ['hash', '{"name":"<b>Ada</b>", "7":"old", "7":"new"}', ['name', '<b>Ada</b>', '7', 'new']],
    ['zset', '{"c":"inf","b":"10","a":"9"}', ['a', '9', 'b', '10', 'c', 'inf']],
    ['set', '["b","a"]', ['b', 'a']],
  ]) {
    const text = `{"$dht":"${type}","value":${elements}}`
    await put(cluster, 'collection', text)
    await screen.submit('get', 'collection')
    await screen.edits(text)
    assert.deepEqual(await cells(), want)
  }
  await screen.shows('#collection-kind', 'set, 2 members')
  await screen.accessible()
  const edited = '{"$dht":"set","value":["c"]}'
  await page.click('#as-json')
  await page.fill('#value', edited)
  await page.click('#as-table')
  assert.deepEqual(await cells(), ['c'])
  await page.click('#put')
  await screen.shows('#outcome', 'collection is stored on')
  assert.equal(String(await stored(cluster, 'collection')), edited)
}

export async function links(screen, cluster) {
  const { page } = screen
  await put(cluster, 'docs/a b/100%#é', 'first')
  await put(cluster, 'docs/two', 'second')
  await page.goto(cluster.pages.linux)
  await screen.submit('get', 'docs/a b/100%#é')
  await screen.edits('first')
  assert.equal(fragment(screen), '#key=docs/a%20b/100%25%23%c3%a9')
  assert.equal(await page.getAttribute('#key-link', 'href'), fragment(screen))
  await page.click('#browse-list a[href="#key=docs/two"]')
  await screen.edits('second')
  await page.reload()
  await screen.edits('second')
  await screen.shows('#browse-list [aria-current=true]', 'two')
  await screen.accessible()
  await page.goBack()
  await screen.edits('first')
  assert.equal(await page.inputValue('#key'), 'docs/a b/100%#é')
  await page.goBack()
  await screen.shows('#outcome', 'Choose a key')
  await page.goForward()
  await screen.edits('first')
  await page.goto(`${cluster.pages.linux}#key=%00%FF`)
  await screen.shows('#preview .dump', '00 ff fe 41')
  await page.goto(`${cluster.pages.linux}#key=%zz%`) // not an escape, so it is taken literally
  await screen.shows('#outcome', 'Nothing is stored under this key')
  assert.equal(await page.inputValue('#key'), '%zz%')
}

// linkOnPhone checks that a link shows its value without scrolling, although the nodes and the tree come first.
export async function linkOnPhone(screen, cluster) {
  await screen.page.goto(`${cluster.pages.linux}#key=docs/two`)
  await screen.shows('#browse-list [aria-current=true]', 'two')
  await screen.page.waitForFunction(() => document.querySelector('#value')?.getBoundingClientRect().bottom < innerHeight)
}

export async function upload(screen, name, buffer) {
  const [chooser] = await Promise.all([screen.page.waitForEvent('filechooser'), screen.page.click('#upload')])
  await chooser.setFiles({ name, mimeType: 'application/octet-stream', buffer })
}

export async function files(screen, cluster) {
  const { page } = screen
  const largest = Buffer.from(Uint8Array.from({ length: MAX_VALUE }, (_, i) => i % 251))
  await page.fill('#key', 'files/')
  await upload(screen, 'data.bin', largest)
  await screen.shows('#outcome', 'data.bin is not stored yet')
  await screen.accessible()
  await page.click('#put')
  await screen.shows('#outcome', 'files/data.bin is stored on')
  await page.click('#put') // must not store the empty text area
  await screen.shows('#outcome', 'files/data.bin is stored on')
  assert.ok(largest.equals(await stored(cluster, 'files/data.bin')))
  await page.click('#get')
  const [download] = await Promise.all([page.waitForEvent('download'), page.click('#download')])
  assert.equal(download.suggestedFilename(), 'data.bin')
  assert.ok(largest.equals(readFileSync(await download.path())))

  const puts = []
  page.on('request', request => request.method() === 'PUT' && puts.push(request.url()))
  await upload(screen, 'film.mp4', Buffer.alloc(MAX_VALUE + 1))
  await screen.shows('#outcome', /film.mp4 is too large.*1,040,385 bytes.*at most 1,040,384 bytes/)
  await upload(screen, 'note.txt', Buffer.from('unwanted'))
  await page.click('#discard')
  await screen.submit('put', 'files/typed', 'typed')
  await screen.shows('#outcome', 'files/typed is stored on')
  assert.deepEqual([puts.length, String(await stored(cluster, 'files/typed'))], [1, 'typed'])
}

export async function images(screen, cluster) {
  for (const format of ['PNG', 'JPEG', 'WebP']) {
    const data = await screen.page.evaluate(type => {
      const canvas = Object.assign(document.createElement('canvas'), { width: 3000, height: 200 })
      Object.assign(canvas.getContext('2d'), { fillStyle: 'red' }).fillRect(0, 0, 3000, 200)
      return canvas.toDataURL(type).split(',')[1]
    }, `image/${format.toLowerCase()}`)
    await put(cluster, format, Buffer.from(data, 'base64'))
    await screen.submit('get', format)
    await screen.shows('#value-kind', `${format} image, 3000 × 200`)
    const [red, green] = await screen.page.$eval('#preview canvas', c => [...c.getContext('2d').getImageData(9, 9, 1, 1).data])
    assert.ok(red > 240 && green < 16, `${format} is drawn with red ${red}, green ${green}`)
    assert.equal((await screen.size())[0], screen.page.viewportSize().width)
  }
  await screen.accessible()
  await put(cluster, 'broken', (await stored(cluster, 'PNG')).subarray(0, 20))
  await screen.submit('get', 'broken')
  await screen.shows('#preview .dump', '89 50 4e 47')
  await screen.shows('#value-kind', 'cannot be decoded')
}

// neverScript checks that scripts in a value never run, whether it is previewed, uploaded or opened by its URL.
export async function neverScript(screen, cluster) {
  const { page } = screen
  const script = 'localStorage.ran = 1; alert(1)'
  const values = {
    'x.svg': `<svg xmlns="http://www.w3.org/2000/svg" onload="${script}"><script>${script}</script></svg>`,
    'x.html': `<!doctype html><script>${script}</script><img src=x onerror="${script}">`,
    'x.gif': `GIF89a=1;${script}`,
  }
  for (const [key, value] of Object.entries(values)) {
    await page.fill('#key', '')
    await upload(screen, key, Buffer.from(value))
    await screen.edits(value)
    await page.click('#put')
    await screen.shows('#outcome', `${key} is stored on`)
    await page.click('#get')
    await screen.edits(value)
    assert.equal(await screen.count('.box :is(svg, img, script, iframe, object, embed)'), 0)
    await Promise.all([page.waitForEvent('download'), page.evaluate(to => { location.href = to }, url(cluster, key))])
  }
  assert.deepEqual(screen.problems, [])

  // The second line of defence: even markup that got into the document could not run.
  const other = await page.context().newPage()
  await other.goto(cluster.pages.linux)
  const refused = await other.evaluate(({ script, src }) => new Promise(done => {
    const inline = Object.assign(document.createElement('script'), { textContent: script })
    const linked = Object.assign(document.createElement('script'), { src, onload: () => done(false), onerror: () => done(true) })
    addEventListener('securitypolicyviolation', () => document.body.append(linked), { once: true })
    document.body.append(inline)
  }), { script, src: url(cluster, 'x.gif') })
  assert.ok(refused, 'a stored value was loaded as a script')
  assert.equal(await other.evaluate(() => localStorage.ran), undefined)
  await other.close()
  assert.deepEqual(screen.problems.splice(0), ['policy: script-src-elem inline'])
}

export async function colons(screen, cluster) {
  const { page } = screen
  await cluster.load([...Array.from({ length: 200 }, (_, i) => [`sess:${i}`, 'x']), ['user:1/name', 'Ada']])
  await page.goto(cluster.pages.linux)
  await screen.shows('#browse-list .subtree', /^sess:$/)
  await screen.submit('get', 'user:1/name')
  await screen.shows('#browse-list ol ol [aria-current=true]', /^name$/)
}
