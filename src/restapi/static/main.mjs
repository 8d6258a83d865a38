// main.mjs: asks the API every two seconds while somebody looks, and shows what it says.

import { Api } from './api.mjs'
import { CausesBanner } from './causes.mjs'
import { Confirmation } from './confirmation.mjs'
import { byId, setAttribute, setText } from './dom.mjs'
import { EventList } from './events.mjs'
import { FailoverBanner, failoverNotice, isCovered, isRepeated } from './failover.mjs'
import { ForecastView } from './forecast.mjs'
import { count, duration } from './format.mjs'
import { HistoryView } from './history.mjs'
import { Login } from './login.mjs'
import { NodeDialog } from './node_dialog.mjs'
import { showPools } from './pool.mjs'
import { showHeldReads } from './routing.mjs'
import { SessionsPage } from './sessions.mjs'
import { StatementsPage } from './statements.mjs'
import { address, Topology } from './topology.mjs'
import { WatchdogView } from './watchdog.mjs'

const PERIOD_MS = 2000
const PAGES = ['overview', 'sessions', 'statements']
const LONG_WAIT_MS = 1000 // shorter waits are normal under load
const HEALTH = {
  ok: 'All is well', waiting: 'Clients are waiting', locked: 'Sessions wait for a lock', problem: 'Needs attention', degraded: 'Degraded', down: 'Down',
}

let nodes = [] // as GET nodes lists them
let nodeDetails = [] // as GET nodes/ID shows them
let notice = null // of the last failover
const shownPage = () => PAGES.find((page) => location.hash === `#${page}`) ?? 'overview'
const nameOf = (id) => {
  const node = nodes.find(({ node_id }) => node_id === id)
  return node ? address(node) : `node ${id}`
}

const api = new Api(sessionStorage)
const login = new Login(api, () => refresh())
const dialog = new NodeDialog(api, () => login.mayChange, () => refresh())
const topology = new Topology((id) => dialog.open(nodeDetails.find((node) => node.node_id === id)))
const outlook = new ForecastView()
const watchdog = new WatchdogView()
const charts = new HistoryView(api, nameOf)
const events = new EventList()
const confirmation = new Confirmation(api, () => refresh())
const banner = new CausesBanner(login, confirmation)
const failover = new FailoverBanner(login, confirmation)
const sessions = new SessionsPage(api, login, confirmation, () => refresh())
const statements = new StatementsPage(api, () => refresh())

let timer = null
let running = null

// "Waiting" always means waiting for a server connection. A session in a lock queue has one.
function findingOf(causes, stats) {
  if (causes.some(({ queued }) => queued > 0) || stats.max_wait_ms >= LONG_WAIT_MS) return 'waiting'
  if (causes.some(({ cause }) => cause === 'lock_holder')) return 'locked'
  return causes.length > 0 ? 'problem' : 'ok'
}

function showHealth(health, finding) {
  const { status, maintenance, nodes_up: up, total_nodes: all, primary_node: primary, standby_leader_node: leader = null } = health
  const state = status === 'ok' || (status === 'degraded' && (finding === 'waiting' || finding === 'locked')) ? finding : status
  setAttribute(byId('health'), 'data-state', state)
  const hasOnlyPlainServers = all === 0 && status !== 'down'
  const kind = leader !== null ? 'standby cluster, ' : primary === null ? 'no primary, ' : ''
  const servers = hasOnlyPlainServers ? '' : `${state !== status ? ';' : ':'} ${kind}${count(up)} of ${count(all)} servers up`
  setText(byId('health'), `${HEALTH[state] ?? state}${servers}${maintenance ? ', maintenance mode is on' : ''}`)
  setText(byId('uptime'), `${health.version}, up for ${duration(health.uptime_seconds)}`)
}

function showBanners(causes) {
  const shown = shownPage() === 'overview' ? notice : null
  const covered = causes.find((cause) => isCovered(cause, shown))
  failover.show(shown && { ...shown, state: covered?.sentence })
  banner.show(causes.filter((cause) => cause !== covered && !isRepeated(cause, shown)))
}

async function loadOverview(stats, causes) {
  const [status, details, processes, forecast, pgbalancers, history, held, usage, { operations }] = await Promise.all([
    api.get('status'), Promise.all(nodes.map((node) => api.get(`nodes/${node.node_id}`))), api.get('pool/processes'),
    api.get('failover/forecast'), api.get('watchdog'), api.get('failover/history'), api.get('routing/tables?limit=10'),
    api.get('pool/list'), api.get('operations'), charts.fetch(),
  ])
  nodeDetails = details
  notice = failoverNotice(history.events, details, operations)
  showBanners(causes)
  topology.show(details, operations)
  dialog.refresh(details)
  outlook.show(forecast, (id) => `Node ${id} (${nameOf(id)})`, details.some(({ role }) => role === 'standby_leader') ? 'standby leader' : 'primary')
  watchdog.show(pgbalancers)
  events.show(history.events, nameOf)
  charts.show(history.events)
  showHeldReads(held.tables)
  setText(byId('clients'), count(stats.clients))
  setText(byId('hub-queries'), count(status.performance.queries_per_second))
  setText(byId('hub-waiting'), count(usage.waiting_clients))
  showPools(usage.pools, processes.processes.flatMap((worker) => worker.pools), stats.total_capacity)
}

// Asks only for the page that is shown, because listing the sessions is work for every worker.
async function load() {
  const health = await api.get('health') // needs no login
  const [list, stats, { causes }] = await Promise.all([api.get('nodes'), api.get('pool/stats'), api.get('why')]).catch((error) => {
    showHealth(health, 'ok')
    throw error
  })
  login.welcome()
  nodes = list.nodes
  showHealth(health, findingOf(causes, stats))
  showBanners(causes)
  if (shownPage() === 'statements') await statements.load()
  else await (shownPage() === 'sessions' ? sessions.load(nodes, nameOf) : loadOverview(stats, causes))
}

function showPage() {
  for (const page of PAGES) {
    byId(`${page}-page`).hidden = page !== shownPage()
    setAttribute(document.querySelector(`nav [href="#${page}"]`), 'aria-current', page === shownPage() ? 'page' : null)
  }
  if (shownPage() !== 'overview') {
    notice = null
    failover.show(null)
  }
  refresh()
}

function showTrouble(text) {
  byId('trouble').hidden = text === ''
  setText(byId('trouble'), text)
  document.body.classList.toggle('stale', text !== '')
}

// One at a time; whoever asks during one gets the next.
async function refresh() {
  let loggedOut = false // then it goes on after the next login
  clearTimeout(timer)
  while (running) await running
  running = load().then(
    () => showTrouble(''),
    (error) => {
      loggedOut = error.status === 401
      if (loggedOut) {
        sessions.clear()
        statements.clear()
        notice = null
        showBanners([])
      }
      if (error.status === 0) {
        setAttribute(byId('health'), 'data-state', 'unknown')
        setText(byId('health'), 'No answer')
      }
      showTrouble(loggedOut ? 'Not logged in' : `${error.message}. The data shown may be out of date; trying again.`)
    },
  )
  await running
  running = null
  clearTimeout(timer)
  if (!document.hidden && !loggedOut) timer = setTimeout(refresh, PERIOD_MS)
}

document.addEventListener('visibilitychange', () => !document.hidden && refresh())
window.addEventListener('hashchange', showPage)
showPage()
