// Checks of the web UI with three copies of each key, and a node that is down for a while.
import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { noQuorum } from './activity.mjs'
import { Cluster, names } from './cluster.mjs'
import { history } from './editing.mjs'
import { Screen } from './screen.mjs'
import { keepsPlace, limitedUser, restoreFolder, undoLoad, undoPrefix, undoTransfer, undoWithTTL } from './undo.mjs'
import { colons } from './values.mjs'

const KEY = 'greeting' // its first owner is android

export async function copies(browser, binary, dir) {
  mkdirSync(dir)
  const cluster = await Cluster.start(binary, dir, 3)
  try {
    const screen = await Screen.open(browser, cluster.pages.linux, { viewport: { width: 1280, height: 900 } })
    await screen.shows('#facts', '3 copies of each key')
    await screen.shows('#details thead', 'Free')
    await screen.shows('#details td:nth-child(8)', /^[\d.,]+\s[kMGT]i?B$/)
    await screen.submit('put', KEY, 'before')
    await screen.shows('#outcome', /greeting is stored on .* and /)
    await screen.shows('#tail li', /update *greeting.*android *stored/)
    for (const name of names) await screen.card(name, /Holds a copy of every key1 key$/)
    await screen.shows('#browse-list li', /greeting.*on android, linux and mac/) // listed once, without a reload
    await screen.shows('#keys-sum', '1 key in all')
    await cluster.kill('mac')
    await screen.card('mac', 'other nodes have copies')
    await screen.shows('#link', 'mac is down')
    await verdict(screen)
    await screen.page.click('#browse button')
    await screen.shows('#browse-list li', /greeting.*on android and linux/)
    assert.equal(await screen.page.isVisible('#browse-note'), false) // no key is missing
    await screen.submit('get', KEY)
    await screen.edits('before')
    await screen.shows('#outcome', 'greeting was found. The cluster keeps 3 copies of each key')
    await screen.submit('put', KEY, 'after')
    await screen.shows('#outcome', /greeting is stored on linux and android/)
    await cluster.up('mac')
    await screen.card('mac', '1 key')
    await screen.submit('explain', KEY)
    await screen.shows('#outcome .headline', 'greeting belongs to android, then linux, then mac')
    await screen.shows('.stop.owner', /mac/) // it may have either version by now
    await screen.page.click('#browse button')
    await screen.shows('#browse-list li', /greeting.*on android, (linux and mac|mac and linux)/)
    await screen.shows('#keys-sum', '1 key in all')
    await noQuorum(screen, cluster, KEY)
    await history(screen, cluster)
    await undoPrefix(screen, cluster)
    await undoWithTTL(screen, cluster)
    await undoLoad(screen, cluster)
    await undoTransfer(screen, cluster)
    await keepsPlace(screen, cluster)
    await restoreFolder(screen, cluster)
    await colons(screen, cluster)
    await mapChange(screen, cluster)
    await scores(screen, cluster)
    await limitedUser(screen, cluster)
    await progressBar(screen, cluster)
    await damage(screen, cluster)
    assert.deepEqual(screen.problems, [])
  } finally {
    cluster.stop()
  }
}

// mapChange checks that a change of the cluster map shows its progress.
async function mapChange(screen, cluster) {
  const applied = cluster.apply({ 'copies = 3': 'copies = 1', 'md5 % 2 == 0': 'md5 % 2 == 1' })
  await screen.shows('#moving', /Keys are moving.*Waiting for .* to finish checking and moving keys/)
  await applied
  await screen.page.locator('#moving').waitFor({ state: 'hidden' })
  await screen.shows('#facts', /^served by linux/)
  await screen.card('linux', 'MD5 is odd')
}

// scores checks that the numbers by which "otherwise" nodes compete are explained.
async function scores(screen, cluster) {
  const explanation = await (await fetch(`${cluster.pages.linux}v1/explain/${KEY}`)).json()
  explanation.rules.at(-1).why += '; score 0.5426'
  await screen.page.route('**/v1/explain/*', route => route.fulfill({ json: explanation }), { times: 1 })
  await screen.submit('explain', KEY)
  await screen.shows('#outcome', /score 0\.5426.*hashes its name with the key, and the highest score wins/)
}

// progressBar checks the share of moved keys. A real move of a few keys is over before a poll has counted them.
async function progressBar(screen, cluster) {
  const status = await (await fetch(`${cluster.pages.linux}v1/status`)).json()
  status.moving = { keys: 1, total: 4, text: '1 of 4 keys are still to move' }
  const body = `event: status\ndata: ${JSON.stringify(status)}\n\n`
  await screen.page.route('**/v1/events', route => route.fulfill({ contentType: 'text/event-stream', body }))
  await screen.page.reload()
  await screen.shows('#moving', /Keys are moving.*75 %.*1 of 4 keys/)
  assert.equal(await screen.page.getAttribute('#moving [role=progressbar]', 'aria-valuenow'), '75')
  await screen.page.unroute('**/v1/events')
}

// damage checks that a damaged journal is shown, at one copy.
async function damage(screen, cluster) {
  await cluster.kill('mac')
  const journal = `${cluster.dir}/mac/00000001.jsonl`
  writeFileSync(journal, readFileSync(journal, 'latin1').replace(`"key":"${KEY}"`, '"key":"greating"'), 'latin1')
  await cluster.up('mac')
  await screen.page.reload()
  await screen.card('mac', 'damaged data')
  await screen.shows('#link', 'damaged data')
  await screen.shows('#verdict', 'Keys may be unreadable, because the data of mac is damaged.')
}

// verdict checks the view with mac down: the keys stay on a phone's first screen, and advice takes a click.
async function verdict(screen) {
  await screen.shows('#verdict', 'All keys are available. If linux or android fails, the cluster becomes unavailable.')
  await screen.page.setViewportSize({ width: 390, height: 664 })
  const bottom = await screen.page.evaluate(() => document.querySelector('#browse-list li').getBoundingClientRect().bottom + scrollY)
  assert.ok(bottom <= 664, `the first key ends at ${bottom}`)
  await screen.page.setViewportSize({ width: 1280, height: 900 })

  assert.equal(await screen.count('#faults p:visible'), 0)
  await screen.page.click('#faults summary:has-text("mac is down.")')
  await screen.shows('#faults p', 'run dht doctor there')
  await screen.accessible()
}
