// pool.mjs: what the server connections are used for.

import { byId, element, setText } from './dom.mjs'
import { count, milliseconds } from './format.mjs'

const PARTS = [
  ['active', 'in use', 'var(--accent)'],
  ['pinned', 'pinned to a client', 'var(--node-2)'],
  ['idle', 'idle', 'var(--node-1)'],
  ['free', 'not open', 'var(--line)'],
]

// { active, pinned, idle, free } of a pool with `capacity` places.
export function connectionStates(pools, capacity) {
  const states = { active: 0, pinned: 0, idle: 0, free: 0 }
  for (const { state } of pools) states[state === 'pinned' || state === 'idle' ? state : 'active']++
  states.free = Math.max(0, capacity - pools.length)
  return states
}

// Connections by database and user, the most used first.
export function groupPools(pools) {
  const groups = new Map()
  for (const { database, username: user, state } of pools) {
    const key = JSON.stringify([database, user])
    const group = groups.get(key) ?? { database, user, used: 0, idle: 0 }
    group[state === 'idle' ? 'idle' : 'used']++
    groups.set(key, group)
  }
  return [...groups.values()].sort((a, b) => b.used - a.used || b.idle - a.idle || (a.database < b.database ? -1 : 1))
}

export class PoolView {
  #parts = new Map()

  constructor() {
    for (const [state, , colour] of PARTS) {
      const part = element('i', { '--swatch': colour, hidden: true })
      this.#parts.set(state, part)
      byId('pool-bar').append(part)
    }
  }

  show(stats, pools) {
    const states = connectionStates(pools, stats.total_capacity)
    const used = states.active + states.pinned
    const waiting = stats.waiting_clients > 0 ? `, ${count(stats.waiting_clients)} clients wait, for up to ${milliseconds(stats.max_wait_ms)}` : ''
    byId('pool-summary').replaceChildren(count(used), element('small', {}, `of ${count(stats.total_capacity)} in use${waiting}`))
    for (const [state, part] of this.#parts) {
      part.style.flexGrow = states[state]
      part.hidden = states[state] === 0
    }
    const words = PARTS.map(([state, name, colour]) => ({ colour, text: `${count(states[state])} ${name}` }))
    byId('pool-bar').setAttribute('aria-label', words.map(({ text }) => text).join(', '))
    byId('pool-legend').replaceChildren(...words.map(({ colour, text }) => element('li', { '--swatch': colour }, text)))
    this.#showGroups(groupPools(pools))
  }

  #showGroups(groups) {
    const rows = groups.map((group) => [group.database, group.user, count(group.used), count(group.idle)])
    const body = byId('pools')
    while (body.rows.length > rows.length) body.deleteRow(-1)
    for (const [i, row] of rows.entries()) {
      const line = body.rows[i] ?? body.appendChild(element('tr', {}, ...row.map((_, n) => element('td', n > 1 ? { class: 'number' } : {}))))
      row.forEach((text, n) => setText(line.cells[n], text ?? '–'))
    }
  }
}
