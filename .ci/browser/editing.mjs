// Checks that the editor loses neither the user's changes nor stored data.
import assert from 'node:assert/strict'
import { MAX_VALUE, put, stored, upload, url } from './values.mjs'

const CHECK_AFTER = 1000 // as in keybox.js

const expiry = async (cluster, key) => (await fetch(url(cluster, key))).headers.get('Dht-Expires')
const putFor = (cluster, key, body, ttl) => fetch(`${url(cluster, key)}?ttl=${ttl}`, { method: 'PUT', body })

export async function unsaved(screen) {
  const { page } = screen
  const another = () => page.click('#browse-list a[href="#key=first"]')
  await screen.submit('get', 'second')
  await screen.edits('two')
  await page.fill('#value', 'draft')
  const clicks = ['#get', '#delete', '#upload'].map(id => () => page.click(id))
  for (const leave of [another, ...clicks, () => page.evaluate('history.back()'), () => page.evaluate('location.reload()')]) {
    await screen.answer('dismiss', leave)
    await screen.edits('draft')
    assert.deepEqual([await page.inputValue('#key'), await page.evaluate('location.hash')], ['second', '#key=second'])
  }
  await screen.answer('accept', another)
  await screen.edits('one')
}

export async function changedElsewhere(screen, cluster) {
  await put(cluster, 'first', 'theirs')
  await screen.shows('#stale', 'changed since you opened it')
  await screen.edits('one')
  await screen.page.click('#delete')
  await screen.shows('#outcome', 'Another client has changed first')
  await screen.page.click('#stale button')
  await screen.edits('theirs')
  assert.equal(await screen.page.isVisible('#stale'), false)
}

// changedInFlight checks the warning of a change that is announced while an older response is still on its way: that
// of an earlier check, or of the get that opens the key.
export async function changedInFlight(screen, cluster) {
  const { page } = screen

  // overtake holds the response to a request, and changes the key meanwhile. It returns a function that releases it.
  const overtake = async (key, isHeld, request) => {
    let hold
    const held = new Promise(resolve => (hold = resolve))
    await page.route(isHeld, async route => hold([route, await route.fetch()]), { times: 1 })
    await request()
    const [route, response] = await held

    await put(cluster, key, 'theirs')
    await page.locator('#tail > li', { hasText: `put${key}` }).nth(1).waitFor() // the key's second put is announced
    return () => route.fulfill({ response })
  }

  await put(cluster, 'checked', 'old')
  await screen.submit('get', 'checked')
  await screen.edits('old')
  const finishCheck = await overtake('checked', ({ searchParams }) => searchParams.get('prefix') === 'checked',
    () => put(cluster, 'unrelated', 'x'))
  await finishCheck()
  await screen.shows('#stale', 'changed since you opened it')

  await put(cluster, 'opened', 'old')
  const finishGet = await overtake('opened', url(cluster, 'opened'), () => screen.submit('get', 'opened'))
  await page.evaluate(delay => new Promise(resolve => setTimeout(resolve, delay)), CHECK_AFTER) // fires after the check's timer
  await finishGet()
  await screen.edits('old')
  await screen.shows('#stale', 'changed since you opened it')
}

export async function exactBytes(screen, cluster) {
  const long = `${'x'.repeat(99)}\n`.repeat(2000)
  for (const [key, before, typed, after] of [
    ['crlf', '\ufeffa\r\nb', '\nc', '\ufeffa\r\nb\r\nc'],
    ['mixed', 'a\r\nb\nc', '', 'a\r\nb\nc'],
    ['long', long, 'y', `${long}y`],
  ]) {
    await putFor(cluster, key, before, '1h')
    const expires = await expiry(cluster, key)
    await screen.submit('get', key)
    await screen.shows('#outcome', `${key} is on`)
    if (typed) {
      await screen.page.press('#value', 'Control+End')
      await screen.page.keyboard.type(typed)
    }
    await screen.page.click('#put')
    await screen.shows('#outcome', `${key} is stored on`)
    assert.deepEqual([String(await stored(cluster, key)), await expiry(cluster, key)], [after, expires])
  }
}

// uploadBeside checks that a file replaces the open key only on request, and does not inherit its TTL.
export async function uploadBeside(screen, cluster) {
  const file = Buffer.from([137, 0, 255])
  const stage = async () => {
    await screen.submit('get', 'up/open')
    await screen.edits('precious')
    await upload(screen, 'small.png', file)
    await screen.shows('#outcome', 'Put creates the key up/small.png')
  }
  await putFor(cluster, 'up/open', 'precious', '1h')
  await stage()
  await screen.page.click('#put')
  await screen.shows('#outcome', 'up/small.png is stored on')
  assert.deepEqual([await stored(cluster, 'up/small.png'), await expiry(cluster, 'up/small.png')], [file, null])
  await stage()
  await screen.page.click('text=Use it for up/open instead')
  await screen.shows('#outcome', 'Put replaces the value of up/open')
  await screen.page.click('#put')
  await screen.shows('#outcome', 'up/open is stored on')
  assert.deepEqual(await stored(cluster, 'up/open'), file)
}

export async function history(screen, cluster) {
  const { page } = screen
  const row = n => page.locator('#revisions li').nth(n)
  const lines = name => page.locator(`.diff ${name}`).allTextContents()
  const binary = Buffer.alloc(MAX_VALUE, 0xfe)
  await putFor(cluster, 'past', binary, '1h')
  const expires = await expiry(cluster, 'past')
  for (const text of ['a\r\nsame\nb', '<b>a</b>\nsame\nb', '<b>a</b>\nsame\nc']) await put(cluster, 'past', text)
  await fetch(url(cluster, 'past'), { method: 'DELETE' })
  await screen.submit('history', 'past')
  await screen.shows('#outcome', '5 versions of past')
  await screen.shows('#revisions li:first-child', /deleted$/)
  assert.equal(await page.isVisible('#ttl'), false)
  await page.press('#key', 'Control+Enter') // must not store the hidden, empty editor
  await screen.shows('#outcome', '5 versions of past')
  await row(1).locator('.revision').click()
  assert.deepEqual([await lines('del'), await lines('ins')], [['b'], ['c']])
  await page.selectOption('#compare', '3')
  assert.deepEqual([await lines('del'), await lines('ins')], [['a\\r', 'b'], ['<b>a</b>', 'c']])
  await screen.accessible()
  await row(4).getByText('Restore').click()
  await screen.shows('#outcome', 'past is stored on')
  assert.ok(binary.equals(await stored(cluster, 'past')))
  assert.equal(await expiry(cluster, 'past'), expires)

  await page.click('#history')
  await screen.shows('#revisions li:first-child', 'current')
  await put(cluster, 'past', 'theirs')
  await row(4).getByText('Restore').click()
  await screen.shows('#outcome', 'Another client has changed past')
  assert.equal(String(await stored(cluster, 'past')), 'theirs')
  await page.click('text=Restore anyway')
  await screen.shows('#outcome', 'past is stored on')
  assert.deepEqual([String(await stored(cluster, 'past')), await expiry(cluster, 'past')], ['a\r\nsame\nb', null])
}
