// chart.mjs: one chart: the present value in large, its history below it, and what was under the pointer.

import { element, setText, svg } from './dom.mjs'
import { clock, duration } from './format.mjs'
import { ceiling, linePath, position, stackedAreas, timeTicks, total } from './series.mjs'

export class Chart {
  #series = null
  #axis = element('p', { class: 'axis', 'aria-hidden': 'true' })
  #figure = element('p', { class: 'figure' }, '–')
  #top = element('span', { class: 'top-value' })
  #shapes = svg('g')
  #cursor = svg('line', { class: 'cursor', y1: 0, y2: 100, visibility: 'hidden' })
  #picture = svg(
    'svg',
    { viewBox: '0 0 1000 100', preserveAspectRatio: 'none', role: 'img' },
    svg('line', { class: 'grid', x1: 0, x2: 1000, y1: 0, y2: 0 }),
    svg('line', { class: 'grid', x1: 0, x2: 1000, y1: 50, y2: 50 }),
    svg('line', { class: 'grid', x1: 0, x2: 1000, y1: 100, y2: 100 }),
    this.#shapes,
    this.#cursor,
  )
  #legend = element('ul', { class: 'legend' })
  #pointed = null // time under the pointer

  // `format` writes a value. `areas` = { colour(key), name(key) } makes it a chart of stacked areas, without it a line is
  // drawn.
  constructor(place, name, format, areas = null) {
    this.name = name
    this.format = format
    this.areas = areas
    place.append(element('header', {}, this.#figure, this.#top), this.#picture, this.#axis, ...(areas ? [this.#legend] : []))
    this.#picture.addEventListener('pointermove', (event) => this.#point(event))
    this.#picture.addEventListener('pointerleave', () => this.#leave())
  }

  // `series` must have a sample. Each of `marks` is { time, text }, and becomes a vertical line.
  show(series, marks) {
    this.#series = series
    const highest = Math.max(0, ...this.#series.samples.map(total))
    const top = ceiling(highest)
    setText(this.#top, this.format(top))
    const ticks = timeTicks(series)
    this.#axis.replaceChildren(...ticks.map(({ x, text }) => element('span', { '--at': `${x / 10}%` }, text)))
    this.#shapes.replaceChildren(
      ...ticks.map(({ x }) => svg('line', { class: 'grid', x1: x, x2: x, y1: 0, y2: 104 })),
      ...(this.areas
        ? stackedAreas(this.#series, top).map(({ key, path }) => svg('path', { class: 'area', d: path, fill: this.areas.colour(key) }))
        : [svg('path', { class: 'line', d: linePath(this.#series, 'value', top) })]),
      ...marks.map(({ time, text }) => {
        const x = position(series, time)
        return svg('line', { class: 'mark', x1: x, x2: x, y1: 0, y2: 100 }, svg('title', {}, text))
      }),
    )
    if (this.areas) {
      this.#legend.replaceChildren(
        ...this.#series.keys.map((key) => element('li', { '--swatch': this.areas.colour(key) }, this.areas.name(key))),
      )
    }
    const now = this.format(total(this.#series.last))
    this.#picture.setAttribute('aria-label', `${this.name}: ${now} now, at most ${this.format(highest)} in the last ${duration(this.#series.span / 1000)}`)
    this.#say()
  }

  #say() {
    const sample = this.#pointed === null ? this.#series.last : this.#series.at(this.#pointed)
    const when = sample === this.#series.last ? [] : [element('small', {}, `at ${clock(sample.time)}`)]
    const known = this.areas !== null || Object.keys(sample.values).length > 0
    this.#figure.replaceChildren(known ? this.format(total(sample)) : '–', ...when)
    const x = position(this.#series, sample.time)
    this.#cursor.setAttribute('x1', x)
    this.#cursor.setAttribute('x2', x)
  }

  #point(event) {
    if (!this.#series) return
    const box = this.#picture.getBoundingClientRect()
    this.#pointed = this.#series.last.time - this.#series.span * (1 - (event.clientX - box.left) / box.width)
    this.#cursor.setAttribute('visibility', 'visible')
    this.#say()
  }

  #leave() {
    if (!this.#series) return
    this.#pointed = null
    this.#cursor.setAttribute('visibility', 'hidden')
    this.#say()
  }
}
