// node_dialog.mjs: everything about one server, and what an operator can do with it.

import { withConsent } from './api.mjs'
import { byId, element, setAttribute, setText } from './dom.mjs'
import { clock, count, lag, milliseconds, sentence } from './format.mjs'
import { address } from './topology.mjs'

const DRAIN_SECONDS = 60

const withoutPrimary = (node) => (node.is_primary ? ' This is the primary: all writes stop until you attach it again, and no failover begins.' : '')

// What each action asks first, and its request. Those without a question are undone as easily. If the API refuses a loss, the dialog
// asks again with the API's words.
export const ACTIONS = {
  drain: {
    question: (node) => `Drain ${address(node)} and detach it?${withoutPrimary(node)}`,
    path: 'detach',
    body: { drain_seconds: DRAIN_SECONDS },
  },
  detach: {
    question: (node) => `Detach ${address(node)} now? Its open transactions are aborted.${withoutPrimary(node)}`,
    path: 'detach',
    body: { force: true },
  },
  attach: { path: 'attach' },
  promote: { question: (node) => `Make ${address(node)} the primary?`, path: 'promote' },
  recover: {
    question: (node) => `Make ${address(node)} a copy of the primary? Data that exists only on this server is lost.`,
    path: withConsent('recovery'),
  },
}

// Which of them make sense for a node in this state.
export function possibleActions({ status, role }) {
  const out = status === 'detached' || status === 'quarantined'
  return {
    drain: status === 'up',
    detach: !out,
    attach: out || status === 'draining',
    promote: role === 'standby' && status === 'up',
    recover: out || status === 'down',
  }
}

export class NodeDialog {
  #api
  #dialog = byId('node')
  #node = null
  #confirmed = null // the request that "yes" sends
  #returnTo = null // what had the focus before the question
  #busy = false

  // `mayChange()` tells whether the user may act; `onChange` is called after something was changed.
  constructor(api, mayChange, onChange) {
    this.#api = api
    this.mayChange = mayChange
    this.onChange = onChange
    this.#dialog.querySelector('.close').addEventListener('click', () => this.#dialog.close())
    this.#dialog.addEventListener('close', () => (this.#node = null))
    byId('weight-form').addEventListener('submit', (event) => {
      event.preventDefault()
      this.#run({ path: `nodes/${this.#node.node_id}/weight`, body: { weight: byId('weight').valueAsNumber } })
    })
    for (const row of this.#dialog.querySelectorAll('[data-action]')) {
      row.querySelector('button').addEventListener('click', () => this.#choose(row.dataset.action))
    }
    byId('confirm-no').addEventListener('click', () => this.#endQuestion())
    byId('confirm-yes').addEventListener('click', () => {
      this.#endQuestion()
      this.#run(this.#confirmed)
    })
  }

  open(node) {
    this.#node = node
    byId('weight').value = node.weight
    this.#say('')
    byId('confirm').hidden = true
    byId('node-progress').hidden = true
    this.#show()
    this.#dialog.showModal()
  }

  // Takes up what is known now, if it shows one of these.
  refresh(nodes) {
    const node = nodes.find(({ node_id }) => node_id === this.#node?.node_id)
    if (!node) return
    this.#node = node
    this.#show()
  }

  #show() {
    const node = this.#node
    setText(byId('node-title'), `Node ${node.node_id}, ${address(node)}`)
    const facts = [
      ['Role', node.role],
      ['State', node.status],
      ['Since', clock(node.last_status_change)],
      ['PostgreSQL', node.server_version ?? '–'],
      ['Timeline', count(node.timeline)],
      ['Position', node.lsn ?? '–'],
      ['Health check time', milliseconds(node.health?.latency_ms)],
      ['Connections', `${count(node.connections?.active)} of ${count(node.connections?.total)} in use`],
    ]
    if (node.role.startsWith('standby')) {
      facts.push(['Replication', lag(node.replication_delay, node.replication_delay_seconds)])
      facts.push(['Streams', [node.replication_state, node.replication_sync_state].filter(Boolean).join(', ') || '–'])
    }
    const tags = Object.entries(node.tags ?? {}).map(([name, value]) => (value === true ? name : `${name}=${value}`))
    if (tags.length > 0) facts.push(['Tags', tags.join(', ')])
    const list = byId('node-facts')
    if (list.children.length !== facts.length) {
      list.replaceChildren(...facts.map(() => element('div', {}, element('dt'), element('dd'))))
    }
    facts.forEach(([name, value], i) => {
      setText(list.children[i].firstChild, name)
      setText(list.children[i].lastChild, value)
    })
    this.#allow()
  }

  #allow() {
    const may = this.mayChange()
    byId('node-hint').hidden = may
    setText(byId('node-hint'), this.#api.session ? 'Your role does not allow changes.' : 'Log in to make changes.')
    byId('node-actions').disabled = !may || this.#busy
    const possible = possibleActions(this.#node)
    for (const row of this.#dialog.querySelectorAll('[data-action]')) {
      row.querySelector('button').disabled = !possible[row.dataset.action]
    }
  }

  #choose(name) {
    const { question, path, body } = ACTIONS[name]
    const request = { label: name[0].toUpperCase() + name.slice(1), path: `nodes/${this.#node.node_id}/${path}`, body }
    if (question) this.#ask(question(this.#node), request)
    else this.#run(request)
  }

  #ask(question, request) {
    this.#confirmed = request
    this.#returnTo = document.activeElement
    setText(byId('confirm-question'), question)
    setText(byId('confirm-yes'), request.label)
    byId('confirm').hidden = false
    byId('confirm-no').focus()
  }

  #endQuestion() {
    byId('confirm').hidden = true
    this.#returnTo?.focus()
  }

  async #run(request) {
    // The dialog may be closed meanwhile, and opened for another server.
    const id = this.#node.node_id
    const say = (text, failed) => this.#node?.node_id === id && this.#say(text, failed)
    this.#busy = true
    this.#allow()
    say('')
    let loss = null
    try {
      say(await this.#api.outcomeOf(await this.#api.post(request.path, request.body), ({ percent, phase }) => {
        byId('node-progress').hidden = false
        byId('node-progress').value = percent
        say(phase)
      }))
    } catch (error) {
      if (error.needsConsent) loss = sentence(error.message)
      say(loss ? '' : error.message, !loss)
    } finally {
      this.#busy = false
      byId('node-progress').hidden = true
      if (this.#node) this.#allow()
      if (this.#node && document.activeElement === document.body) this.#dialog.querySelector('.close').focus()
      this.onChange()
    }
    if (loss && this.#node?.node_id === id) this.#ask(`${loss} ${request.label} nevertheless?`, { ...request, path: withConsent(request.path) })
  }

  #say(text, failed = false) {
    const outcome = byId('node-outcome')
    setText(outcome, text ?? '')
    setAttribute(outcome, 'data-failed', failed ? '' : null)
  }
}
