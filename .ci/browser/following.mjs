// Checks that the list of keys follows the cluster without a click.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import net from 'node:net'
import { keyOf } from './cluster.mjs'
import { Screen } from './screen.mjs'
import { put, url } from './values.mjs'

const remove = (cluster, key) => fetch(url(cluster, key), { method: 'DELETE' })

// nodeReturns kills a node and starts it again, with no write that would refresh the list.
export async function nodeReturns(screen, cluster) {
  const key = keyOf('mac')
  await screen.page.goto(cluster.pages.linux)
  await screen.shows('#browse-list a', key)
  await screen.shows('[data-node=linux] .share', '% of all keys')

  await cluster.kill('mac')
  await screen.shows('#browse-note', 'mac is down')
  await screen.lacks('#browse-list a', key)
  await screen.shows('#tail li', /down *mac *does not answer/)
  assert.doesNotMatch(await screen.page.textContent('#cards'), /of all keys/) // their number is unknown
  await screen.page.setViewportSize({ width: 390, height: 844 })
  await screen.shows('[data-node=mac] .share', 'offline, not lost')
  await screen.page.setViewportSize({ width: 1280, height: 900 })

  await cluster.up('mac')
  await screen.shows('#browse-list a', key)
  await screen.lacks('#browse-note', 'mac is down')
}

// deletedKeys checks the rows past the first page, the row with the focus, and the results of a search.
export async function deletedKeys(screen, cluster) {
  const { page } = screen
  await cluster.load(Array.from({ length: 250 }, (_, i) => [`paged/item-${1000 + i}`, 'x']))
  await page.click('.subtree:has-text("paged/")')
  await page.click('#browse-list ol .more button')
  await page.focus('a[title="paged/item-1150"]')

  await remove(cluster, 'paged/item-1150')
  await screen.lacks('#browse-list a', 'item-1150')
  assert.equal(await page.evaluate(() => document.activeElement.title), 'paged/item-1151')
  assert.equal(await screen.count('#browse-list a[title^="paged/"]'), 200)

  // New keys push no row off the end, and none moves while the pointer aims at it.
  await cluster.load(Array.from({ length: 60 }, (_, i) => [`paged/early-${i}`, 'x']))
  await screen.shows('#browse-list a', 'early-59')
  assert.equal(await screen.count('#browse-list a[title^="paged/"]'), 260)
  assert.equal(await page.evaluate(() => document.activeElement.title), 'paged/item-1151')

  const { x, y } = await page.locator('#browse-scroll').boundingBox()
  let steps = 0, isAiming = true
  const aiming = (async () => {
    while (isAiming) await page.mouse.move(x + 50 + steps++ % 2, y + 50)
  })()
  await Promise.all([
    page.waitForResponse(async response => response.url().includes('v1/keys?') && (await response.text()).includes('aimed')),
    put(cluster, 'aimed', 'x'),
  ])
  await page.evaluate(() => fetch('healthz')) // the page has had the listing by now
  assert.equal(await screen.count('a[title=aimed]'), 0)
  isAiming = false
  await aiming
  await screen.shows('#browse-list a', 'aimed')

  await page.fill('#browse-prefix', 'tem-124')
  await screen.shows('#keys-sum', 'found 10 keys')
  await remove(cluster, 'paged/item-1245')
  await screen.shows('#keys-sum', 'found 9 keys')
  await screen.submit('delete', 'paged/item-1246')
  await screen.shows('#keys-sum', 'found 8 keys')
  await page.fill('#browse-prefix', '')
  await cluster.run('delete', '--prefix', 'paged/', '--yes')
}

// Cable forwards connections to a node. While it is cut, it drops their bytes, and closes nothing.
class Cable {
  isCut = false
  #sockets = new Set()
  #server

  async connect(page) {
    this.#server = net.createServer(near => {
      const far = net.connect(new URL(page).port, '127.0.0.1')
      for (const [from, to] of [[near, far], [far, near]]) {
        this.#sockets.add(from)
        from.on('data', data => this.isCut || to.write(data))
        from.on('error', () => {}).on('close', () => to.destroy())
      }
    })
    await once(this.#server.listen(0, '127.0.0.1'), 'listening')
    return `http://127.0.0.1:${this.#server.address().port}/`
  }

  // mend ends the connections that have lost bytes, as their timeouts would.
  mend() {
    for (const socket of this.#sockets) socket.destroy()
    this.isCut = false
  }

  close() {
    this.mend()
    this.#server.close()
  }
}

// afterCut checks that the page admits a cut between browser and node, and then catches up.
export async function afterCut(desktop, cluster) {
  const cable = new Cable()
  await put(cluster, 'cut-gone', 'x')
  const screen = await Screen.open(desktop.page.context().browser(), await cable.connect(cluster.pages.linux))
  try {
    await screen.shows('#browse-list a', 'cut-gone')
    cable.isCut = true
    await remove(cluster, 'cut-gone')
    await put(cluster, 'cut-new', 'x')
    await screen.shows('#banner', 'This view is out of date')

    cable.mend()
    await screen.shows('#link', 'live')
    await screen.shows('#browse-list a', 'cut-new')
    await screen.lacks('#browse-list a', 'cut-gone')
    assert.deepEqual(screen.problems, [])
  } finally {
    await screen.page.context().close()
    cable.close()
  }
}
