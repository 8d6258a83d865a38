// main.mjs: asks the API every two seconds while somebody looks, and shows what it says.

import { Api } from './api.mjs'
import { byId, setAttribute, setText } from './dom.mjs'
import { EventList } from './events.mjs'
import { ForecastView } from './forecast.mjs'
import { count, duration } from './format.mjs'
import { HistoryView } from './history.mjs'
import { Login } from './login.mjs'
import { NodeDialog } from './node_dialog.mjs'
import { PoolView } from './pool.mjs'
import { showHeldReads } from './routing.mjs'
import { address, Topology } from './topology.mjs'
import { WatchdogView } from './watchdog.mjs'

const PERIOD_MS = 2000
const HEALTH = { ok: 'All is well', degraded: 'Degraded', down: 'Down' }

let nodes = []
const nameOf = (id) => {
  const node = nodes.find(({ node_id }) => node_id === id)
  return node ? address(node) : `server ${id}`
}

const api = new Api(sessionStorage)
const login = new Login(api, () => refresh())
const dialog = new NodeDialog(api, () => login.mayChange, () => refresh())
const topology = new Topology((id) => dialog.open(nodes.find((node) => node.node_id === id)))
const pool = new PoolView()
const outlook = new ForecastView()
const watchdog = new WatchdogView()
const charts = new HistoryView(api, nameOf)
const events = new EventList()

let timer = null
let running = null

function showHealth(health) {
  const { status, maintenance, nodes_up: up, total_nodes: all, primary_node: primary } = health
  setAttribute(byId('health'), 'data-state', status)
  setText(byId('health'), `${HEALTH[status] ?? status}: ${primary === null ? 'no primary, ' : ''}${count(up)} of ${count(all)} servers up${maintenance ? ', maintenance mode is on' : ''}`)
  setText(byId('uptime'), `${health.version}, up for ${duration(health.uptime_seconds)}`)
}

function showTraffic(status) {
  setText(byId('hub-queries'), count(status.performance.queries_per_second))
  setText(byId('hub-waiting'), count(status.pool.waiting_clients))
}

async function load() {
  // The one question that anybody may ask.
  showHealth(await api.get('health'))
  const [status, list, stats, processes, forecast, pgbalancers, history, held] = await Promise.all([
    api.get('status'), api.get('nodes'), api.get('pool/stats'), api.get('pool/processes'), api.get('failover/forecast'), api.get('watchdog'),
    api.get('failover/history'), api.get('routing/tables?limit=10'), charts.fetch(),
  ])
  nodes = await Promise.all(list.nodes.map((node) => api.get(`nodes/${node.node_id}`)))
  topology.show(nodes)
  dialog.refresh(nodes)
  outlook.show(forecast, nameOf)
  watchdog.show(pgbalancers)
  events.show(history.events, nameOf)
  charts.show(history.events)
  showHeldReads(held.tables)
  showTraffic(status)
  setText(byId('clients'), count(stats.clients))
  pool.show(stats, processes.processes.flatMap((worker) => worker.pools))
}

function showTrouble(text) {
  byId('trouble').hidden = text === ''
  setText(byId('trouble'), text)
  document.querySelector('main').classList.toggle('stale', text !== '')
}

// One at a time; whoever asks during one gets the next.
async function refresh() {
  let loggedOut = false // then it goes on after the next login
  clearTimeout(timer)
  while (running) await running
  running = load().then(
    () => {
      showTrouble('')
      login.welcome()
    },
    (error) => {
      loggedOut = error.status === 401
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
refresh()
