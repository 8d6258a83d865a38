// login.mjs: who looks at this page, and what he may do.

import { byId, setText } from './dom.mjs'

export class Login {
  #api
  #dialog = byId('login')
  #form = byId('login-form')
  #open = false // everybody may look, and nobody is asked who he is

  // `onChange` is called after somebody has logged in or out.
  constructor(api, onChange) {
    this.#api = api
    this.onChange = onChange
    api.onLoginNeeded = (expired) => this.open(expired ? 'Your login has expired.' : 'Log in to see this dashboard.')
    byId('log-in').addEventListener('click', () => this.open(''))
    byId('log-out').addEventListener('click', () => {
      api.logout()
      this.show()
      onChange()
    })
    this.#dialog.querySelector('.close').addEventListener('click', () => this.#dialog.close())
    this.#form.addEventListener('submit', (event) => {
      event.preventDefault()
      this.#submit()
    })
    this.show()
  }

  open(why) {
    this.#open = false
    this.show()
    if (this.#dialog.open) return
    setText(byId('login-why'), why)
    setText(byId('login-error'), '')
    for (const other of document.querySelectorAll('dialog[open]')) other.close()
    this.#dialog.showModal()
  }

  // The API has answered, with the credentials there are.
  welcome() {
    this.#open = this.#api.session === null
    this.show()
  }

  // Where nobody has a role, pgbalancer decides by where a request comes from.
  get mayChange() {
    return this.#api.session ? ['operator', 'admin'].includes(this.#api.session.role) : this.#open
  }

  get mayConfigure() {
    return this.#api.session ? this.#api.session.role === 'admin' : this.#open
  }

  show() {
    const session = this.#api.session
    byId('log-in').hidden = session !== null || this.#open
    byId('log-out').hidden = session === null
    setText(byId('user'), session ? `${session.user} (${session.role})` : '')
  }

  async #submit() {
    const button = this.#form.querySelector('.main')
    button.disabled = true
    try {
      await this.#api.login(byId('username').value, byId('password').value)
      this.#dialog.close()
      this.show()
      this.onChange()
    } catch (error) {
      setText(byId('login-error'), error.message)
      byId('password').select()
    } finally {
      button.disabled = false
      if (this.#api.session) byId('password').value = ''
    }
  }
}
