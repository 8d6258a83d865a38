// causes.mjs: the banner that says why clients wait, with a button that ends the cause.

import { byId, element, setText } from './dom.mjs'

const MOST = 5

// Keeps its elements while the sentence changes, so that a refresh loses neither a click nor the focus.
class CauseItem {
  #sentence = element('p', { class: 'sentence' })
  #advice = element('p')
  #command = element('code')
  #button = element('button', { type: 'button', class: 'main' })
  #cause = null

  constructor(confirmation) {
    this.root = element('li', {}, element('div', {}, this.#sentence, this.#advice, this.#command), this.#button)
    this.#button.addEventListener('click', () => {
      const { action, sentence, advice, command } = this.#cause
      confirmation.ask(action, [sentence, advice], command)
    })
  }

  show(cause, login) {
    this.#cause = cause
    const { sentence, advice, command, action } = cause
    setText(this.#sentence, sentence)
    setText(this.#advice, advice)
    setText(this.#command, command ?? '')
    setText(this.#button, action?.label ?? '')
    this.#button.hidden = !action || !(action.path === 'config' ? login.mayConfigure : login.mayChange)
  }
}

export class CausesBanner {
  #items = []

  constructor(login, confirmation) {
    this.login = login
    this.confirmation = confirmation
  }

  // `causes` are those of GET why.
  show(causes) {
    byId('causes').hidden = causes.length === 0
    const shown = causes.slice(0, MOST)
    for (const item of this.#items.splice(shown.length)) item.root.remove()
    for (const [i, cause] of shown.entries()) {
      if (i === this.#items.length) {
        this.#items.push(new CauseItem(this.confirmation))
        byId('cause-list').append(this.#items[i].root)
      }
      this.#items[i].show(cause, this.login)
    }
    setText(byId('more-causes'), causes.length > MOST ? `And ${causes.length - MOST} more. “bctl why” lists them all.` : '')
  }
}
