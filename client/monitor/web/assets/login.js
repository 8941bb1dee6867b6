// The login. The page asks for it, because a browser cannot be made to forget one that it has asked for itself.
//
// The login is stored only for the life of a tab. The open tabs of one node share it, so that a link opens in a new tab
// without a password, and a logout applies to all.

import { byId, setText } from './dom.js'
import { toBase64, toBytes } from './words.js'

// After a logout, this header keeps the browser from sending a login that it remembers from another page of the node.
const NOBODY = 'Bearer nobody'

const form = byId('login')

// A browser that lets no site save data throws on any use of the storage. The page then works only without a login.
const canStore = (() => {
  try {
    return Boolean(localStorage && sessionStorage)
  } catch {
    return false
  }
})()

const hasLoggedOut = () => localStorage.getItem('logged-out') !== null

// authorization returns the value of the header Authorization, or null.
export function authorization() {
  if (!canStore) return null
  return hasLoggedOut() ? NOBODY : sessionStorage.getItem('login')
}

let shownUser // the name of the user whose data the page holds

// startLogin sets up the form. check tries a value of the header Authorization, and throws if that fails. resume is
// called when the user has logged in again, unless the page is reloaded. mayLeave asks about unsaved changes.
export function startLogin({ check, resume, mayLeave }) {
  if (!canStore) return
  const otherTabs = new BroadcastChannel('login')

  // adopt keeps the page, with its unsaved changes, only for the same user.
  function adopt(login) {
    sessionStorage.setItem('login', login)
    if (shownUser === undefined) return location.reload() // and open the key of a link
    if (nameOf(login) !== shownUser) return startOver()
    showForm(false)
    resume()
  }

  form.addEventListener('submit', async event => {
    event.preventDefault()
    const login = `Basic ${toBase64(toBytes(`${form.user.value.trim()}:${form.password.value}`))}`
    try {
      await check(login)
    } catch (err) {
      return setText(byId('login-note'), err.status === 401 ? 'The name or the password is wrong.' : `Not logged in: ${err.message}.`)
    }

    form.password.value = ''
    localStorage.removeItem('logged-out')
    otherTabs.postMessage({ login })
    adopt(login)
  })

  byId('log-out').addEventListener('click', () => {
    if (!mayLeave()) return
    localStorage.setItem('logged-out', '')
    otherTabs.postMessage({ loggedOut: true })
    forget()
  })

  otherTabs.addEventListener('message', ({ data }) => {
    const own = sessionStorage.getItem('login')
    if (data.loggedOut) forget()
    else if (data.isNew && own) otherTabs.postMessage({ login: own })
    else if (data.login && data.login !== own) adopt(data.login)
  })

  if (hasLoggedOut()) sessionStorage.removeItem('login') // this tab was not running at the logout
  else if (!authorization()) otherTabs.postMessage({ isNew: true })
}

const nameOf = login => atob(login.replace('Basic ', '')).split(':')[0]

// forget ends the login of this tab.
function forget() {
  sessionStorage.removeItem('login')
  showForm(true) // the user may cancel the reload
  startOver()
}

// startOver discards all that the user has seen, including the name of the open key.
function startOver() {
  history.replaceState(null, '', location.pathname)
  location.reload()
}

// askLogin shows the form, after the node has refused a request with the header sent.
export function askLogin(sent) {
  if (sent !== authorization() || !form.hidden) return
  if (!canStore) {
    setText(byId('login-note'), 'To log in, let this site save data in the settings of your browser, and reload the page.')
    for (const control of form.elements) control.disabled = true
    return showForm(true)
  }

  const wasLoggedIn = sent && sent !== NOBODY
  sessionStorage.removeItem('login')
  setText(byId('login-note'), wasLoggedIn ? 'Your login is no longer valid: its password has changed, or the user was removed.' : '')
  if (wasLoggedIn) form.user.value = nameOf(sent)
  showForm(true)
}

function showForm(visible) {
  form.hidden = !visible
  document.body.classList.toggle('logged-out', visible)
  for (const dialog of document.querySelectorAll('dialog')) dialog.close()
  if (visible) (form.user.value ? form.password : form.user).focus()
}

// showUser shows the user of a status, and hides the controls that it may not use. Without a user, all are allowed.
export function showUser(user, { canLogOut }) {
  shownUser = user?.name
  byId('user').hidden = !user
  byId('log-out').hidden = !canLogOut
  setText(byId('user-name'), user?.name ?? '')
  setText(byId('user-role'), user && user.role !== user.name ? user.role : '')
  document.body.classList.toggle('may-not-write', user?.may_write === false)
  document.body.classList.toggle('may-not-restore', user?.may_restore === false)
}
