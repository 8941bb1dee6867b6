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
