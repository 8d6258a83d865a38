// forecast.mjs: what would happen if the primary were lost now.

import { byId, setAttribute, setLines, setText } from './dom.mjs'
import { bytes, count, sentence } from './format.mjs'

const seconds = (value) => `${value < 10 ? value.toFixed(1) : Math.round(value)} s`

const some = (number, what) => `${count(number)} ${what}${number === 1 ? '' : 's'}`

// The whole in a sentence.
export function summary(forecast, nameOf, role = 'primary') {
  const { ready, successor, obstacle, primary_lost: lost, lost_bytes: missing, wait_seconds: wait } = forecast
  if (!ready && successor !== null) return sentence(obstacle)
  // The list below the summary has the reason of each node.
  const why = /^no standby (is available|can be promoted)/.test(obstacle) ? '' : ` ${sentence(obstacle ?? '')}`
  if (!ready) return `No standby ${lost ? 'can' : 'would'} be promoted.${why}`
  const loss = missing > 0 ? `, losing the last ${bytes(missing)} of WAL` : ''
  return `${nameOf(successor)} ${lost ? 'becomes' : 'would become'} the ${role}${loss}. Sessions wait for about ${seconds(wait)}.`
}

// What else there is to know, a line each.
export function details({ ready, wait, sessions, transactions_failed: transactions, remarks }) {
  const source = wait.measured_failovers > 0 ? 'measured' : 'estimated'
  const parts = [
    [wait.detection, 'to detect the failure'], [wait.confirmation, 'to confirm the failure'],
    [wait.guard, 'for the guard of the primary'],
    [wait.promotion, `for the promotion (${source})`], [wait.replay, 'to replay the remaining WAL'],
  ]
  const lines = ready ? [parts.filter(([time]) => time > 0).map(([time, what]) => `${seconds(time)} ${what}`).join(', ')] : []
  if (transactions > 0) lines.push(`${some(transactions, 'transaction')} would fail`)
  for (const { application_name: name, reason, sessions: number } of sessions) {
    lines.push(`${some(number, 'session')} of ${name || 'an application without a name'} would end: ${reason}`)
  }
  return [...lines, ...remarks].filter((line) => line !== '')
}

export class ForecastView {
  // `role` is that of the node in the primary's place.
  show(forecast, nameOf, role) {
    setText(byId('forecast-title'), forecast.primary_lost ? `The ${role} is lost` : `If the ${role} were lost now`)
    setText(byId('forecast-summary'), summary(forecast, nameOf, role))
    setAttribute(byId('forecast-summary'), 'class', forecast.ready ? null : 'error')
    setLines(byId('forecast-nodes'), forecast.nodes.map((node) => `${nameOf(node.node_id)}: ${node.reason}`))
    setLines(byId('forecast-details'), details(forecast))
  }
}
