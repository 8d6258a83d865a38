// api.mjs: the REST API, and who asks it. The token lives as long as the tab.

const TIMEOUT_MS = 10000
const OPERATION_POLL_MS = 250

export class ApiError extends Error {
  constructor(message, status = 0, needsConsent = false) {
    super(message)
    this.status = status // 0: no answer at all
    this.needsConsent = needsConsent // the request would lose data, and has changed nothing
  }
}

export const withConsent = (path) => `${path}?keep_commits=false`

export class Api {
  #session

  // `base` is where the API is, seen from the page; it ends with a slash unless it is empty.
  constructor(storage, base = '') {
    this.storage = storage
    this.base = base
    this.onLoginNeeded = () => {}
    try {
      this.#session = JSON.parse(storage.getItem('session'))
    } catch {
      this.#session = null
    }
  }

  get session() {
    return this.#session // { user, role, token }, or null
  }

  async login(user, password) {
    const answer = await this.#ask('POST', 'api/v1/auth/login', { username: user, password })
    this.#session = { user, role: answer.role, token: answer.token }
    this.storage.setItem('session', JSON.stringify(this.#session))
  }

  logout() {
    this.#session = null
    this.storage.removeItem('session')
  }

  get(path) {
    return this.send('GET', path)
  }

  post(path, body = {}) {
    return this.send('POST', path, body)
  }

  send(method, path, body) {
    return this.#ask(method, `api/v1/${path}`, body)
  }

  // Returns the message of an answer. If the request has started an operation, waits for its end, and throws if it fails.
  // `onProgress(operation)` is called meanwhile.
  async outcomeOf(answer, onProgress) {
    if (answer.operation_id === undefined) return answer.message
    for (;;) {
      const operation = await this.get(`operations/${answer.operation_id}`)
      if (operation.status === 'failed') throw new ApiError(operation.message, 409, operation.message.includes('the switchover would lose data'))
      if (operation.status !== 'running') return operation.message
      onProgress(operation)
      await new Promise((resolve) => setTimeout(resolve, OPERATION_POLL_MS))
    }
  }

  async #ask(method, path, body) {
    const response = await this.#fetch(method, path, {
      headers: body === undefined ? {} : { 'Content-Type': 'application/json' },
      body: body === undefined ? undefined : JSON.stringify(body),
      signal: AbortSignal.timeout(TIMEOUT_MS),
    })
    // A cluster that is down is an answer as well.
    if (!response.ok && !(path.endsWith('/health') && response.status === 503)) throw await this.#refusal(response)
    return response.json()
  }

  async #fetch(method, path, { headers, ...options }) {
    const credentials = this.#session ? { Authorization: `Bearer ${this.#session.token}` } : {}
    try {
      return await fetch(this.base + path, { method, headers: { ...headers, ...credentials }, cache: 'no-store', ...options })
    } catch (error) {
      throw new ApiError(error.name === 'TimeoutError' ? 'pgbalancer did not answer in time' : 'Could not connect to pgbalancer')
    }
  }

  async #refusal(response) {
    const answer = await response.json().catch(() => null)
    const text = typeof answer?.error === 'string' ? answer.error : `HTTP status ${response.status}`
    if (response.status === 401 && !response.url.endsWith('/auth/login')) {
      const expired = this.#session !== null
      this.logout()
      this.onLoginNeeded(expired)
    }
    return new ApiError(text, response.status, answer?.code === 'loses_commits')
  }
}
