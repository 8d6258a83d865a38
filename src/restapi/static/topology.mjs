// topology.mjs: a box for every server, and lines to it as thick as its part of the queries.

import { byId, element, nodeColour, setAttribute, setText, svg } from './dom.mjs'
import { count, lag, milliseconds, percent } from './format.mjs'

const ROLES = { primary: 'Primary', standby_leader: 'Standby leader', standby: 'Standby' }
const UNUSED = new Set(['down', 'detached', 'quarantined', 'connecting'])

export const address = (node) => `${node.hostname}:${node.port}`
export const recoveryOf = (node, operations) =>
  operations.find(({ type, status, node_id: id }) => type === 'recovery' && status === 'running' && id === node.node_id)

class NodeBox {
  #address = element('span', { class: 'address' })
  #bar = element('progress', { max: 100, 'aria-label': 'Progress of the recovery' })
  #phase = element('p')
  #recovery = element('div', { class: 'recovery', hidden: true }, this.#bar, this.#phase)
  #role = element('span', { class: 'role' })
  #state = element('span', { class: 'state' })
  #facts = element('dl')
  #error = element('p', { class: 'error', hidden: true })
  #button = element('button', { type: 'button' }, 'Manage')

  constructor(id, onManage) {
    this.root = element('li', { class: 'node', '--node': nodeColour(id), 'data-node': id },
      element('header', {}, element('h3', {}, `Node ${id}`), this.#address, this.#role, this.#state), this.#button, this.#facts, this.#recovery, this.#error)
    this.#button.addEventListener('click', () => onManage(id))
  }

  show(node, weights, recovery) {
    const off = UNUSED.has(node.status)
    setText(this.#address, address(node))
    const refused = node.role === 'primary' && node.is_primary && node.takes_writes === false
    const role = node.synchronous ? 'Synchronous standby' : (ROLES[node.role] ?? 'Role not known')
    setText(this.#role, `${node.former_primary ? 'Former primary' : role}${refused ? ', gets no writes from this pgbalancer' : ''}`)
    setText(this.#state, node.status)
    setAttribute(this.#button, 'aria-label', `Manage ${address(node)}`)
    setAttribute(this.root, 'data-status', node.status)
    setAttribute(this.root, 'data-primary', node.is_primary ? '' : null)
    setAttribute(this.root, 'data-off', off ? '' : null)
    const facts = [
      ['queries/s', off ? '–' : count(node.stats?.queries_per_second)],
      ['response', off ? '–' : milliseconds(node.stats?.avg_response_time_ms || null)], // 0: nothing was measured
      ['connections', count(node.connections?.total)],
      ['weight', off ? count(node.weight) : `${count(node.weight)} (${percent(node.weight, weights)})`],
      ['replication', node.role.startsWith('standby') ? lag(node.replication_delay, node.replication_delay_seconds) : ''],
    ]
    this.#facts.replaceChildren(
      ...facts.filter(([, value]) => value !== '').map(([name, value]) => element('div', {}, element('dt', {}, name), element('dd', {}, value))),
    )
    this.#recovery.hidden = !recovery
    this.#bar.value = recovery?.percent ?? 0
    setText(this.#phase, recovery ? `Recovery, ${recovery.percent} %: ${recovery.phase}` : '')
    const error = recovery ? '' : remark(node)
    setText(this.#error, error)
    this.#error.hidden = error === ''
  }
}

// Why nothing is sent there, unless somebody wanted it so. A server whose role is not known gets nothing either.
export function remark({ status, role, last_error }) {
  const used = status === 'up' && role !== 'unknown'
  return used || status === 'detached' ? '' : (last_error ?? '')
}

export class Topology {
  #list = byId('nodes')
  #links = byId('links')
  #boxes = new Map()
  #nodes = []

  constructor(onManage) {
    this.onManage = onManage
    new ResizeObserver(() => this.#draw()).observe(byId('topology'))
  }

  show(nodes, operations) {
    // The primary first; the others in their order.
    this.#nodes = nodes.toSorted((a, b) => b.is_primary - a.is_primary || a.node_id - b.node_id)
    const weights = nodes.reduce((sum, node) => sum + (UNUSED.has(node.status) ? 0 : node.weight), 0)
    for (const node of this.#nodes) {
      if (!this.#boxes.has(node.node_id)) this.#boxes.set(node.node_id, new NodeBox(node.node_id, this.onManage))
      this.#boxes.get(node.node_id).show(node, weights, recoveryOf(node, operations))
    }
    const wanted = this.#nodes.map((node) => this.#boxes.get(node.node_id).root)
    // Moving a box takes the focus from it, so they are only moved when their order changes.
    if (wanted.length !== this.#list.children.length || wanted.some((box, i) => this.#list.children[i] !== box)) {
      const focused = document.activeElement
      this.#list.replaceChildren(...wanted)
      if (this.#list.contains(focused)) focused.focus()
    }
    this.#draw()
  }

  #draw() {
    const place = byId('topology').getBoundingClientRect()
    const hub = byId('hub').getBoundingClientRect()
    const queries = (node) => (UNUSED.has(node.status) ? 0 : (node.stats?.queries_per_second ?? 0))
    const all = this.#nodes.reduce((sum, node) => sum + queries(node), 0)
    const widest = beside(hub, this.#list.getBoundingClientRect()) ? 10 : 3
    this.#links.replaceChildren(...this.#nodes.map((node, i) => {
      const box = this.#boxes.get(node.node_id).root.getBoundingClientRect()
      const off = UNUSED.has(node.status)
      return svg('path', {
        d: link(relative(hub, place), relative(box, place), (this.#nodes.length - i) / (this.#nodes.length + 1)),
        class: off ? 'off' : undefined,
        '--node': nodeColour(node.node_id),
        stroke: off ? undefined : nodeColour(node.node_id),
        'stroke-width': off ? 2 : 1.5 + (all > 0 ? (widest * queries(node)) / all : 0),
      })
    }))
  }
}

const relative = (box, place) => ({
  left: box.left - place.left,
  right: box.right - place.left,
  bottom: box.bottom - place.top,
  middle: (box.top + box.bottom) / 2 - place.top,
})

const beside = (hub, box) => box.left >= hub.right

// Beside each other: a curve. One above the other: down along the left side, each in a lane of its own, and in.
function link(hub, box, lane) {
  if (beside(hub, box)) {
    const half = (hub.right + box.left) / 2
    return `M${hub.right},${hub.middle}C${half},${hub.middle} ${half},${box.middle} ${box.left},${box.middle}`
  }
  const x = hub.left + lane * (box.left - hub.left)
  const bend = Math.min(8, box.left - x)
  return `M${x},${hub.bottom}V${box.middle - bend}Q${x},${box.middle} ${x + bend},${box.middle}H${box.left}`
}
