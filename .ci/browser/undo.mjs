// Checks of the list of recent changes, and of restores.
import assert from 'node:assert/strict'
import { put, stored, url } from './values.mjs'

const COUNT = 120

// checkpoint separates earlier writes from later ones in history, as every restore does first.
const checkpoint = cluster => cluster.run('restore', '--prefix', '', '--to', '0s', '--dry-run')

// undoPrefix takes three clicks, and neither the prefix nor the time.
export async function undoPrefix(screen, cluster) {
  const { page } = screen
  await cluster.load(Array.from({ length: COUNT }, (_, i) => [`<i>notes/${i}`, `note ${i}`]))
  await cluster.run('delete', '--prefix', '<i>notes/', '--yes')
  await page.goto(cluster.pages.linux)
  await page.click('#tab-recent')
  await screen.shows('#recent-list li:first-child', `deleted${COUNT} keys under <i>notes/`)
  await screen.shows('#recent-list li:first-child', 'dht delete')
  await screen.accessible()
  await page.click('#recent-list li:first-child > button')
  await screen.shows('#restore-body', /This will recreate 120 keys.*and 20 more/)
  await screen.accessible()
  assert.equal((await fetch(url(cluster, '<i>notes/0'))).status, 404)
  await page.click('#restore-confirm')
  await screen.shows('#restore-body', `Restored ${COUNT} keys`)
  for (let i = 0; i < COUNT; i++) assert.equal(String(await stored(cluster, `<i>notes/${i}`)), `note ${i}`)
  await page.click('#restore-close')
}

const row = text => `#recent-list li:has-text("${text}")`

export async function undoWithTTL(screen, cluster) {
  const { page } = screen
  await cluster.load(Array.from({ length: 8 }, (_, i) => [`cart:${i}`, 'x']))
  await fetch(`${url(cluster, 'cart:3-guest')}?ttl=1h`, { method: 'PUT', body: 'brief' })
  await checkpoint(cluster)
  // Unlike those of a command, these deletes are listed by their TTLs.
  await Promise.all([0, 1, 2, 3, '3-guest', 4, 5, 6, 7].map(name => fetch(url(cluster, `cart:${name}`), { method: 'DELETE' })))
  await page.goto(cluster.pages.linux)
  await page.click('#tab-recent')
  const undo = `${row('deleted8 keys under cart:')} > button`
  await page.click(undo)
  await screen.shows('#restore-body', 'recreate 8 keys')
  assert.equal(await page.isVisible('#restore-delete'), false)

  await page.check('#restore-expiring')
  await screen.shows('#restore-confirm', 'Restore 9 keys')
  await screen.accessible()
  await page.click('#restore-confirm')
  await screen.shows('#restore-body', 'Restored 9 keys')
  assert.ok((await fetch(url(cluster, 'cart:3-guest'))).headers.get('Dht-Expires') > Date.now())
  await page.click('#restore-close')
  await page.waitForSelector(`${undo}:focus`)
}

// undoLoad checks that a load that creates and changes keys takes one undo.
export async function undoLoad(screen, cluster) {
  const { page } = screen
  await put(cluster, 'prices/tea', '3')
  await checkpoint(cluster)
  await cluster.load([['prices/tea', '300'], ['price-list', '1']])
  await page.goto(cluster.pages.linux)
  await page.click('#tab-recent')
  await page.fill('#recent-prefix', 'price')
  await page.locator(row('cart:')).first().waitFor({ state: 'detached' })
  await screen.shows('#recent-list li', /changed2 keys under price.*created price-list/)
  assert.equal(await screen.count(row('price-list')), 1)
  await screen.accessible()

  await page.click(`${row('2 keys under price')} > button`)
  await page.click('#restore-confirm')
  await screen.shows('#restore-body', 'Restored 2 keys')
  assert.equal(String(await stored(cluster, 'prices/tea')), '3')
  assert.equal((await fetch(url(cluster, 'price-list'))).status, 404)
  await page.click('#restore-close')
}

// undoTransfer checks that a transaction is one line of the activity, and is undone whole or not at all.
export async function undoTransfer(screen, cluster) {
  const { page } = screen
  await cluster.load([['bank/ada', '100'], ['bank/bob', '0']])
  await checkpoint(cluster)
  await page.goto(cluster.pages.linux)
  await screen.shows('#link', 'live')
  await cluster.multi('linux', ['DECRBY bank/ada 40', 'INCRBY bank/bob 40', 'SET receipt/1 40 EX 7200'])
  await screen.shows('#tail li', /commit.*bank\/ada.*bank\/bob.*receipt\/1.*Redis MULTI on/)
  assert.equal(await screen.count('#tail li:has-text("bank/bob")'), 1)
  await screen.accessible()

  await checkpoint(cluster)
  await cluster.run('incr', 'bank/bob', '5')
  await page.click('#tab-recent')
  await page.click(`${row('receipt/1')} > button`)
  await screen.shows('#restore-body', /cannot be undone whole.*"bank\/bob" changed afterwards/)
  assert.equal(await page.isVisible('#restore-confirm'), false)
  await screen.accessible()

  await page.click('text=Also revert the later changes…')
  await screen.shows('#restore-body', /change 2 keys and delete 1 key.*discards the changes/)
  await page.click('#restore-confirm')
  await screen.shows('#restore-body', 'Restored 3 keys')
  assert.equal(String(await stored(cluster, 'bank/ada')), '100')
  assert.equal(String(await stored(cluster, 'bank/bob')), '0')
  assert.equal((await fetch(url(cluster, 'receipt/1'))).status, 404)
  await page.click('#restore-close')
}

// keepsPlace uses a made-up list, because real changes would have to be minutes apart.
export async function keepsPlace(screen, cluster) {
  const { page } = screen
  const now = Date.now()
  const change = (name, end) => ({ action: 'changed', count: 7, prefix64: btoa(name), restore_to: end - 1, end })
  const all = Array.from({ length: 60 }, (_, i) => change(`old-${i}/`, now - i * 60_000))
  all[0].steady = true
  const mistakes = [{ ...all[5], changes: [all[5]] }]
  await page.route(/v1\/changes/, route => {
    const query = new URL(route.request().url()).searchParams
    const since = Number(query.get('since') ?? now - 19 * 60_000)
    const found = all.filter(({ end }) => end >= since)
    const changes = found.slice(0, query.get('limit'))
    route.fulfill({ json: { changes, mistakes, more: changes.length < found.length, since, bounded: true } })
  })
  await page.route(/restore\/preview/, route => route.fulfill({ json: { id: '1', writes: { change: 7 }, steps: [] } }))
  await page.route(/restore\/apply/, route => route.fulfill({ json: { restored: 7 } }))
  await page.goto(cluster.pages.linux)
  await page.click('#tab-recent')
  await screen.shows(row('old-0/'), 'routine')
  assert.match(await page.textContent('#recent-list li'), /old-5\//)
  assert.equal(await screen.count(row('old-5/')), 1)
  assert.equal(await screen.count(`${row('old-0/')} button`), 0)
  await screen.accessible()

  await page.press('text=Look further back', 'Enter')
  await page.waitForSelector(`${row('old-20/')} :focus`)

  const last = page.locator(row('old-29/'))
  const offset = () => last.evaluate(li => li.offsetTop - li.closest('.scroll').scrollTop)
  await last.locator('button').click()
  const before = await offset()
  all.unshift(change('undone/', now + 1))
  await page.click('#restore-confirm')
  await screen.shows('#recent-list', 'undone/')
  await page.keyboard.press('Escape')
  await page.waitForSelector(`${row('old-29/')} :focus`)
  assert.ok(Math.abs(await offset() - before) <= 2, `the row moved from ${before} to ${await offset()}`)
  await page.unrouteAll()
}

export async function restoreFolder(screen, cluster) {
  const { page } = screen
  await cluster.load([['rooms/a', '19'], ['rooms/b', '20']])
  await checkpoint(cluster)
  await cluster.load([['rooms/a', '91'], ['rooms/b', '92']])
  await page.goto(cluster.pages.linux)
  await page.click('.subtree:has-text("rooms/")')
  await page.click('[aria-label="Restore rooms/"]')
  await screen.shows('#restore-body', 'This will change 2 keys.')
  assert.deepEqual(await page.locator('.steps :is(del, ins)').allTextContents(), ['91', '19', '92', '20'])
  await screen.accessible()

  await put(cluster, 'rooms/c', 'new')
  await page.check('#restore-delete')
  await screen.shows('#restore-confirm', 'Restore 2 keys, delete 1')
  await put(cluster, 'rooms/b', 'theirs')
  await page.click('#restore-confirm')
  await screen.shows('#restore-body', /Restored 2 of 3 keys.*changed after the preview.*rooms\/b/)
  assert.equal(String(await stored(cluster, 'rooms/a')), '19')
  assert.equal(String(await stored(cluster, 'rooms/b')), 'theirs')
  assert.equal((await fetch(url(cluster, 'rooms/c'))).status, 404)

  await page.fill('#restore-to', '2001-01-01T00:00')
  await screen.shows('#restore-body', 'The preview failed')
  assert.equal(await page.isVisible('#restore-confirm'), false)
  await page.click('#restore-close')
}

// limitedUser checks the view of a user who is limited to some prefixes, whose status has a scope and no counts.
export async function limitedUser(screen, cluster) {
  const { page } = screen
  const status = await (await fetch(`${cluster.pages.linux}v1/status`)).json()
  status.scope = ['rooms/', 'alice/']
  for (const node of status.nodes) node.keys = 0
  const body = `event: status\ndata: ${JSON.stringify(status)}\n\n`
  await page.route('**/v1/events', route => route.fulfill({ contentType: 'text/event-stream', body }))
  await page.reload()
  await screen.shows('#keys-sum', 'your keys, under rooms/ and alice/')
  assert.deepEqual(await page.locator('#browse-list bdi').allTextContents(), ['alice/', 'rooms/'])
  assert.doesNotMatch(await page.innerText('main'), /\b0 keys/)
  await page.fill('#browse-prefix', 's/')
  await screen.shows('#keys-sum', /^found 2 keys$/)
  await page.unroute('**/v1/events')
}
