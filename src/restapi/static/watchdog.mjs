// watchdog.mjs: the pgbalancers that agree, and who leads them.

import { byId, setAttribute, setLines, setText } from './dom.mjs'
import { clock, count, duration } from './format.mjs'

const STATUS = { LEADER: 'is the leader', STANDBY: 'is on standby', JOINING: 'is joining', SHUTDOWN: 'was stopped', UNKNOWN: 'has not been seen yet' }

const nameOf = ({ hostname, node_id: id }) => `${hostname} (${id})`

// The whole in a sentence or two.
export function leadership({ reason, kept_out: keptOut, since, virtual_ip: address, nodes, writes, cut_off: cutOff, refuses_writes_since: refusesSince }) {
  const leader = nodes.find((node) => node.is_leader)
  const holder = nodes.find((node) => node.has_virtual_ip)
  const where = holder ? `is at ${nameOf(holder)}` : 'is not assigned'
  return [
    leader === undefined ? `There is no leader: ${reason}.` : `${nameOf(leader)} is the leader${since ? ` since ${clock(since)}` : ''}.`,
    leader === undefined || !keptOut ? '' : `${keptOut}.`,
    address === null ? '' : `The virtual address ${address} ${where}.`,
    cutOff ? 'This pgbalancer cannot reach most of the others.' : '',
    writes ? '' : `This pgbalancer refuses writes${refusesSince ? ` since ${clock(refusesSince)}` : ''}.`,
  ].filter(Boolean).join(' ')
}

// A line about one of them.
export function describePeer(peer) {
  const lost = peer.silent_seconds === null ? 'is lost' : `is lost, silent for ${duration(peer.silent_seconds)}`
  const servers = peer.lost_nodes.length === 1 ? 'server' : 'servers'
  const parts = [
    peer.cut_off ? 'this pgbalancer is cut off' : `${peer.is_self ? 'this pgbalancer ' : ''}${peer.status === 'LOST' ? lost : (STATUS[peer.status] ?? peer.status)}`,
    peer.witness ? 'a witness' : '',
    Math.abs(peer.clock_ahead_seconds) >= 3
      ? `its clock is ${duration(Math.abs(peer.clock_ahead_seconds))} ${peer.clock_ahead_seconds > 0 ? 'ahead' : 'behind'}`
      : '',
    peer.gap ? `has not applied all of the shared configuration: ${peer.gap}` : '',
    peer.lost_nodes.length > 0 ? `does not reach ${servers} ${peer.lost_nodes.map(count).join(', ')}` : '',
  ]
  return `${nameOf(peer)}: ${parts.filter(Boolean).join(', ')}`
}

export class WatchdogView {
  show(watchdog) {
    byId('watchdog').hidden = !watchdog.enabled
    setText(byId('watchdog-summary'), leadership(watchdog))
    setAttribute(byId('watchdog-summary'), 'class', watchdog.leader === null || !watchdog.writes ? 'error' : null)
    setLines(byId('watchdog-nodes'), watchdog.nodes.map(describePeer))
  }
}
