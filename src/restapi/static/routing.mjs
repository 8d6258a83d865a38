// routing.mjs: the tables that keep most reads on the primary. The panel is hidden while there are none.

import { byId, element, setText } from './dom.mjs'
import { count } from './format.mjs'

const newRow = () => element('tr', {}, element('td'), element('td'), element('td', { class: 'number' }))

export function showHeldReads(tables) {
  byId('held').hidden = tables.length === 0
  const body = byId('held-tables')
  while (body.rows.length > tables.length) body.deleteRow(-1)
  for (const [i, { database, table, reads }] of tables.entries()) {
    const { cells } = body.rows[i] ?? body.appendChild(newRow())
    setText(cells[0], table ?? 'Not known: DDL, dynamic SQL, a name that is not ASCII')
    cells[0].classList.toggle('quiet', table === null)
    setText(cells[1], database)
    setText(cells[2], count(reads))
  }
}
