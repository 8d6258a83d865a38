// dom.mjs: making and changing elements. What comes from the API becomes text, never markup.

const SVG = 'http://www.w3.org/2000/svg'
const DIRECTION_MARKS = /[\u202a-\u202e\u2066-\u2069]/g // in a name, they would reverse the text around it

export const byId = (id) => document.getElementById(id)

function build(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith('--')) node.style.setProperty(name, value)
    else if (value === true) node.setAttribute(name, '')
    else if (value !== undefined && value !== null && value !== false) node.setAttribute(name, value)
  }
  node.append(...children)
  return node
}

// element('li', { class: 'x', '--swatch': 'red' }, 'text', anotherElement)
export const element = (name, attributes = {}, ...children) => build(document.createElement(name), attributes, children)
export const svg = (name, attributes = {}, ...children) => build(document.createElementNS(SVG, name), attributes, children)

// Leaves an element alone that says so already: selections stay, and screen readers hear only what is new.
export function setText(node, text) {
  const shown = String(text ?? '').replace(DIRECTION_MARKS, (mark) => `\\u${mark.charCodeAt(0).toString(16)}`)
  if (node.textContent !== shown) node.textContent = shown
}

// As toggling an attribute, but with a value.
export function setAttribute(node, name, value) {
  if (value === null || value === undefined || value === false) node.removeAttribute(name)
  else if (node.getAttribute(name) !== String(value)) node.setAttribute(name, value)
}

// A list has an item for each line.
export function setLines(list, lines) {
  while (list.children.length > lines.length) list.lastChild.remove()
  for (const [i, line] of lines.entries()) setText(list.children[i] ?? list.appendChild(element('li')), line)
}

export const nodeColour = (id) => `var(--node-${id % 8})`
