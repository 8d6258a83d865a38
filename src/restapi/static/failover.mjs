// failover.mjs: the notice that a failover has happened, and what to do next.

import { withConsent } from './api.mjs'
import { byId, setAttribute, setText } from './dom.mjs'
import { bytes, clock, sentence as asSentence } from './format.mjs'
import { primaryChanges } from './history.mjs'
import { address, recoveryOf } from './topology.mjs'

const SHOWN_MS = 24 * 3600 * 1000 // if nothing is left to do
const DISMISSED = 'pgbalancer-dismissed-failover'

// The changes of the primary, the latest first. Other tools' failovers show only as `primary_changed`.
const latestChanges = (events) =>
  primaryChanges(events).filter(({ reason, old_primary: former }) => former !== null && !reason.startsWith('failed')).reverse()

// Says which commits the failover has lost, or returns ''. A recovery can show a loss that the failover missed.
function lossOf(change, events, operations) {
  const failure = recoveryOutcome(change, operations, 'failed')
  const saved = /only this server has (\d+ bytes of WAL with [1-9][^;]*(; [^;]*)?)/.exec(recoveryOutcome(change, operations, 'succeeded'))
  const missing = Number(/(\d+) bytes of WAL are lost/.exec(change.reason)?.[1])
  const isSynchronous = change.reason.includes('has every synchronous commit')
  const givenUp = events.findLast(({ type, id }) => type === 'commits_given_up' && id >= change.id - 1)
  const found = /the server (has commits [^;]*)/.exec(failure)
  if (found) return `Commits were lost: node ${change.old_primary} ${found[1]}.`
  if (saved && !isSynchronous) return `Commits were lost: only node ${change.old_primary} had ${saved[1]}.`
  if (missing > 0 && !isSynchronous) return `Commits were lost: the new primary lacks at least ${bytes(missing)} of WAL.`
  if (givenUp) return `Commits given up: ${givenUp.reason}`
  const isUnknown = failure.includes('to overwrite them') || (change.reason.includes('is lost is not known') && !isSynchronous)
  return isUnknown ? 'Commits may have been lost.' : ''
}

// The outcome of the former primary's last recovery if that has this status, or ''.
function recoveryOutcome(change, operations, status) {
  const last = operations.findLast(({ type, node_id }) => type === 'recovery' && node_id === change.old_primary)
  return last?.status === status && last.end_time >= change.timestamp ? last.message : ''
}

// What the former primary needs: { next, command, action }, or { next, isSettled }.
function nextStep(node, change, operations, loss) {
  if (!node) return { next: 'The former primary is no longer in the cluster.', isSettled: true }
  const id = node.node_id
  if (recoveryOf(node, operations)) return { next: `Node ${id} is being recovered. Its card shows the progress.` }
  if (node.status === 'up' || !node.former_primary) {
    const state = node.status === 'up' ? 'is in use again' : `is ${node.status}`
    return { next: `Node ${id} ${state}. To learn why it was lost, read its PostgreSQL log.`, isSettled: true }
  }
  if (change.type !== 'failover') return { next: `Next: make node ${id} a standby again, with the tool that promoted node ${change.new_primary}.` }
  const message = recoveryOutcome(change, operations, 'failed')
  const failure = message && !message.includes('the server has commits') ? ` The last recovery failed. ${asSentence(message)}` : ''
  if (loss) {
    const isDetached = node.status === 'detached'
    return {
      next: `Next: save the lost commits before a recovery overwrites them. ${isDetached ? 'Start' : 'Detach and start'} node ${id}, and copy the rows ` +
        `over a direct connection. Then recover and attach it; see DATA_LOSS.md.${failure}`,
      command: isDetached ? '' : `bctl nodes detach ${id}`,
    }
  }
  return {
    next: `Next: when its machine runs, recover node ${id} as a standby. That overwrites its data.${failure}`,
    command: `bctl nodes recover ${id}`,
    action: { label: `Recover node ${id}`, method: 'POST', path: withConsent(`nodes/${id}/recovery`), body: {} },
  }
}

// Returns null if there is nothing to tell. Lost commits come first, and are told until their server is recovered or removed.
export function failoverNotice(events, nodes, operations, now = new Date()) {
  if (nodes.some(({ role }) => role === 'standby_leader')) return null // a new standby leader loses no commit
  const changes = latestChanges(events)
  const notices = changes.map((change) => change.type !== 'switchover' && noticeOf(change, events, nodes, operations, now))
  const unsaved = notices.find((notice, i) => notice && notice.loss && !notice.isSettled &&
    !changes.slice(0, i).some(({ old_primary: former }) => former === notice.former))
  const isUnfinished = operations.some(({ type, status }) => (type === 'switchover' || type === 'failover') && status === 'running')
  const isCurrent = !isUnfinished && nodes.some(({ node_id, is_primary }) => is_primary && node_id === changes[0]?.new_primary)
  return unsaved ?? ((isCurrent && notices[0]) || null)
}

function noticeOf(change, events, nodes, operations, now) {
  const nodeOf = (id) => nodes.find(({ node_id }) => node_id === id)
  const primary = nodeOf(change.new_primary)
  const loss = lossOf(change, events, operations)
  const step = nextStep(nodeOf(change.old_primary), change, operations, loss)
  if (step.isSettled && now - new Date(change.timestamp) > SHOWN_MS) return null
  const what = change.type === 'failover' ? 'Failover' : 'New primary'
  return {
    ...step, time: change.timestamp, loss, former: change.old_primary,
    sentence: `${what} at ${clock(change.timestamp, now)}: node ${change.new_primary}${primary ? ` (${address(primary)})` : ''} replaced node ${change.old_primary} as the primary.`,
  }
}

// Whether the notice replaces the advice of this cause from GET why. A server with another cluster needs other steps.
export const isCovered = ({ cause, command, advice }, notice) => Boolean(notice) && !notice.isSettled &&
  cause === 'former_primary' && command === `bctl nodes recover ${notice.former}` && !advice.includes('another cluster')

// Whether this cause from GET why only repeats the notice.
export const isRepeated = ({ cause, sentence }, notice) => Boolean(notice) && cause === 'interruption' &&
  sentence.startsWith(`A failover replaced the primary, node ${notice.former},`) && !sentence.includes('after a crash')

export class FailoverBanner {
  #notice = null

  constructor(login, confirmation) {
    this.login = login
    byId('failover-action').addEventListener('click', () => {
      confirmation.ask(this.#notice.action, ['The server becomes a copy of the primary. Data that exists only on this server is lost.'], this.#notice.command)
    })
    byId('failover-dismiss').addEventListener('click', () => {
      localStorage.setItem(DISMISSED, this.#notice.time)
      this.show(this.#notice)
    })
  }

  show(notice) {
    this.#notice = notice
    byId('failover').hidden = !notice || (notice.isSettled && localStorage.getItem(DISMISSED) === notice.time)
    for (const part of ['sentence', 'loss', 'state', 'next', 'command']) setText(byId(`failover-${part}`), notice?.[part])
    setAttribute(byId('failover'), 'data-settled', notice?.isSettled ? '' : null)
    setText(byId('failover-action'), notice?.action?.label)
    byId('failover-action').hidden = !notice?.action || !this.login.mayChange
    byId('failover-dismiss').hidden = !notice?.isSettled
  }
}
