// events.mjs: the list of what has happened.
//
// The page asks for the history and does not listen to the stream of events. A browser opens six connections to a host
// for all its tabs, so six tabs with a stream each could ask nothing else.

import { byId, element } from './dom.mjs'
import { clock, sentence } from './format.mjs'

const MOST = 200

const WHAT = {
  started: 'pgbalancer has started',
  reloaded: 'Configuration reloaded',
  worker_died: 'A worker exited and was replaced',
  paused: 'Paused',
  resumed: 'Resumed',
  configured: 'Configuration changed',
  maintenance_began: 'Maintenance has begun',
  maintenance_ended: 'Maintenance has ended',
  primary_changed: 'New primary',
  failover: 'Failover',
  switchover: 'Switchover',
  recovery: 'Recovery',
  restart: 'Restart',
  schedule: 'Schedule',
  leader_changed: 'Watchdog',
  clients_wait: 'Clients wait',
  problem: 'Problem',
  commits_given_up: 'Commits given up',
}
const NODE_CHANGES = new Set(['node_status', 'node_role', 'node_weight'])
const OPERATIONS = { failover: 'to', switchover: 'to', recovery: 'of', restart: 'of' }

// A line about an event; `nameOf` a server's number is how people know it.
export function describe({ type, node_id: node, old_primary: former, reason: given }, nameOf) {
  const reason = given?.replaceAll('->', '→') ?? ''
  if (type === 'primary_changed' && node === null) return 'There is no primary'
  if (type === 'primary_changed' && (former === null || former === node)) return `The primary is ${reason}`
  if (NODE_CHANGES.has(type) || type in OPERATIONS) {
    // The reason is a change or a result, such as "up → down" or "failed", and perhaps a colon and the details.
    const [, result, details] = /^(.*?)(?:: (.*))?$/s.exec(reason)
    const server = node === null ? '' : nameOf(node)
    const head = type in OPERATIONS ? [WHAT[type], server && `${OPERATIONS[type]} ${server}`, result] : [server && `${server}:`, result]
    return head.filter(Boolean).join(' ') + (details ? `. ${sentence(details)}` : '')
  }
  const isPlain = !reason.includes(': ')
  return [WHAT[type], isPlain ? reason : sentence(reason)].filter(Boolean).join(isPlain ? ': ' : '. ') || type
}

// Numbers begin anew when pgbalancer is restarted.
const identity = ({ id, timestamp }) => `${id} ${timestamp}`

export class EventList {
  #list = byId('events')
  #newest = null // its identity

  // `history` as GET failover/history has it, oldest first; `nameOf` as for describe().
  show(history, nameOf) {
    const known = history.findLastIndex((event) => identity(event) === this.#newest)
    for (const event of history.slice(known + 1).slice(-MOST)) {
      const time = element('time', { datetime: event.timestamp }, clock(event.timestamp))
      this.#list.prepend(element('li', { 'data-type': event.type }, time, element('span', {}, describe(event, nameOf))))
      this.#newest = identity(event)
    }
    while (this.#list.children.length > MOST) this.#list.lastChild.remove()
  }
}
