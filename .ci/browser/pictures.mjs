// Takes web-ui.png and top.png of three nodes with sample data and traffic. Run it through .ci/pictures.
import { execFileSync } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { Cluster } from './cluster.mjs'
import { Screen, launch } from './screen.mjs'

const TRAFFIC_FOR = 20_000 // milliseconds before the pictures are taken
const [dir] = process.argv.slice(2)
const range = (n, f) => Array.from({ length: n }, (_, i) => f(i))

const sample = [
  ['config/backup', '{"at":"03:00","keep_days":14}'],
  ['config/heating', JSON.stringify({ mode: 'auto', target_celsius: 20.5, night: { from: '22:30', to: '06:00', target_celsius: 17 } }, null, 2)],
  ['config/wifi', '{"ssid":"home","channel":36}'],
  ['greeting', 'hello'],
  ...range(900, i => [`sensors/room-${i % 9}/${1000 + i}`, JSON.stringify({ celsius: 18 + (i % 50) / 10 })]),
  ...range(240, i => [`sessions/${(0x5e55 + i * 7919).toString(16)}`, JSON.stringify({ user: i % 60 })]),
  ...range(60, i => [`users/${i}`, JSON.stringify({ name: `user ${i}`, admin: i === 0 })]),
]

// traffic reads and rewrites the sample at a varying rate, until signal aborts.
async function traffic(cluster, signal) {
  for (let i = 0; !signal.aborted; i++) {
    const [key, body] = sample[4 + (i * 389) % (sample.length - 4)]
    await (await fetch(`${cluster.pages.mac}v1/keys/${key}`, i % 4 ? {} : { method: 'PUT', body })).arrayBuffer()
    await sleep(12 + 8 * Math.sin(Date.now() / 1500))
  }
}

const PALETTE = ['#1a1c1f', '#ff958c', '#72d39b', '#efb766', '#8ab4ff', '#d0a2ff', '#6fd3d8', '#ececea', '#8b8f98']

// colour converts an index of the 256-colour palette to CSS.
function colour(n) {
  if (n < 16) return PALETTE[n > 8 ? n - 8 : n]
  const level = k => (k ? 55 + 40 * k : 0)
  const rgb = n > 231 ? range(3, () => 8 + 10 * (n - 232)) : [36, 6, 1].map(by => level(Math.floor((n - 16) / by) % 6))
  return `rgb(${rgb})`
}

// restyle applies the parameters of an SGR escape sequence.
function restyle(style, codes) {
  while (codes.length) {
    const code = codes.shift()
    const side = code >= 40 && code < 50 || code >= 100 ? 'bg' : 'fg'
    if (code === 0) style = {}
    else if (code === 1) style.bold = true
    else if (code === 2) style.dim = true
    else if (code === 22) style.bold = style.dim = false
    else if (code === 7 || code === 27) style.reverse = code === 7
    else if (code === 38 || code === 48) style[side] = codes.shift() === 5 ? colour(codes.shift()) : `rgb(${codes.splice(0, 3)})`
    else if (code === 39 || code === 49) delete style[side]
    else if (code >= 30) style[side] = colour(code % 10 + (code >= 90 ? 8 : 0))
  }
  return style
}

// toHTML renders the text of a terminal, with its colours.
function toHTML(text) {
  let style = {}
  const spans = text.split(/\x1b\[([\d;]*)m/).map((part, i) => {
    if (i % 2) {
      style = restyle(style, part.split(';').map(Number))
      return ''
    }
    const pair = [style.fg ?? PALETTE[style.dim ? 8 : 7], style.bg ?? PALETTE[0]]
    const [fg, bg] = style.reverse ? pair.reverse() : pair
    const escaped = part.replaceAll('&', '&amp;').replaceAll('<', '&lt;')
    return `<span style="color:${fg};background:${bg};font-weight:${style.bold ? 700 : 400}">${escaped}</span>`
  })
  const look = `display:inline-block;margin:0;padding:16px;background:${PALETTE[0]};font:15px/1.2 'DejaVu Sans Mono',monospace`
  return `<pre style="${look}">${spans.join('')}</pre>`
}

const tmux = (...args) => execFileSync('tmux', ['-u', '-f', '/dev/null', '-S', `${dir}/tmux`, ...args], { encoding: 'utf8' })

async function takeTop(browser) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 } })
  await page.setContent(toHTML(tmux('capture-pane', '-e', '-N', '-p').replace(/\n$/, '')))
  await page.locator('pre').screenshot({ path: `${dir}/top.png` })
}

async function takeWebUI(browser, cluster) {
  const screen = await Screen.open(browser, `${cluster.pages.linux}#key=config/heating`, { viewport: { width: 1280, height: 800 } })
  await screen.shows('#browse-list [aria-current=true]', 'heating')
  await screen.edits(sample[1][1])
  await screen.shows('#tail li:nth-child(12)', /./)
  await screen.page.screenshot({ path: `${dir}/web-ui.png` })
}

const browser = await launch({ chromiumSandbox: process.getuid() !== 0, args: ['--disable-lcd-text'] })
const cluster = await Cluster.start(`${dir}/dht`, dir)
const stop = new AbortController()
try {
  await cluster.load(sample)
  const running = traffic(cluster, stop.signal)
  tmux('new-session', '-d', '-x', '110', '-y', '22', cluster.binary, '-c', `${dir}/three.toml`, 'top')
  try {
    await sleep(TRAFFIC_FOR)
    await takeTop(browser)
  } finally {
    tmux('kill-server')
  }
  await takeWebUI(browser, cluster)
  stop.abort()
  await running
} finally {
  stop.abort()
  cluster.stop()
  await browser.close()
}
