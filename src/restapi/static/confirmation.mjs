// confirmation.mjs: the dialog that asks before a session is ended or a cause of waiting is removed.

import { withConsent } from './api.mjs'
import { byId, setLines, setText } from './dom.mjs'
import { sentence } from './format.mjs'

const OUTCOME_MS = 6000 // how long the result stays on the page

export class Confirmation {
  #api
  #dialog = byId('confirmation')
  #button = byId('confirmation-yes')
  #action = null
  #outcomeTimer = null

  // `onChange` is called after a request has succeeded.
  constructor(api, onChange) {
    this.#api = api
    this.onChange = onChange
    this.#dialog.querySelector('.close').addEventListener('click', () => this.#dialog.close())
    this.#button.addEventListener('click', () => this.#run())
  }

  // `action` is { label, method, path, body }, as in GET why. `lines` describe its object, and `code` is a statement or
  // a command. The dialog sends exactly this action, even if the page behind it has changed meanwhile.
  ask(action, lines, code) {
    this.#action = action
    setText(byId('confirmation-title'), `${action.label}?`)
    setLines(byId('confirmation-lines'), lines)
    setText(byId('confirmation-code'), code ?? '')
    setText(byId('confirmation-error'), '')
    this.#button.disabled = false
    if (!this.#dialog.open) this.#dialog.showModal()
    this.#dialog.querySelector('.close').focus()
  }

  async #run() {
    const action = this.#action
    const isShown = () => this.#action === action && this.#dialog.open // the user may close the dialog meanwhile
    this.#button.disabled = true
    try {
      const answer = await this.#api.send(action.method, action.path, action.body)
      if (isShown() && action.path.includes('/recovery')) this.#dialog.close() // the node's card shows the progress
      const message = await this.#api.outcomeOf(answer, ({ phase }) => this.#showOutcome(`${action.label}: ${phase}`))
      if (isShown()) this.#dialog.close()
      this.#showOutcome(message)
      this.onChange()
    } catch (error) {
      if (isShown() && error.needsConsent) {
        this.ask({ ...action, path: withConsent(action.path) }, [sentence(error.message)])
        return
      }
      if (isShown()) {
        setText(byId('confirmation-error'), error.message)
        this.#button.disabled = false
      }
      this.#showOutcome(isShown() ? '' : `${action.label} failed: ${error.message}`)
    }
  }

  #showOutcome(text) {
    setText(byId('outcome'), text)
    clearTimeout(this.#outcomeTimer)
    this.#outcomeTimer = setTimeout(() => setText(byId('outcome'), ''), OUTCOME_MS)
  }
}
