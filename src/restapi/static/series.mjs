// series.mjs: values over time, and the shapes a chart is made of. Pure.

const MINUTE = 60 * 1000
const GAP_MS = 12 * 1000 // samples are 5 seconds apart
const TICK_STEPS = [0.25, 0.5, 1, 2, 5, 10, 15].map((minutes) => minutes * MINUTE)
const MOST_TICKS = 5

// The last `most` milliseconds of samples { time, values: { key: number } }.
export class Series {
  #samples = []

  constructor(most) {
    this.most = most
  }

  // What there are samples of, in whole minutes: a new chart neither races nor is empty for long.
  get span() {
    const age = this.#samples.length > 0 ? this.last.time - this.#samples[0].time : 0
    return Math.min(this.most, Math.max(1, Math.ceil(age / MINUTE)) * MINUTE)
  }

  add(time, values) {
    this.#samples.push({ time, values })
    while (this.#samples.length > 0 && this.#samples[0].time < time - this.most) this.#samples.shift()
  }

  get samples() {
    return this.#samples
  }

  get last() {
    return this.#samples.at(-1)
  }

  get keys() {
    return [...new Set(this.#samples.flatMap((sample) => Object.keys(sample.values)))].sort((a, b) => a - b)
  }

  // The sample nearest to `time`.
  at(time) {
    return this.#samples.reduce(
      (best, sample) => (best && Math.abs(best.time - time) <= Math.abs(sample.time - time) ? best : sample),
      undefined,
    )
  }
}

export const total = (sample) => Object.values(sample.values).reduce((sum, value) => sum + value, 0)

// The least round number that is not below `value`.
export function ceiling(value) {
  if (!(value > 0)) return 1
  const power = 10 ** Math.floor(Math.log10(value))
  return [1, 1.5, 2, 3, 4, 5, 6, 8, 10].map((step) => step * power).find((round) => round >= value * 0.999999)
}

// Where a time lies in a box of width 1000, with the newest sample at the right.
export const position = (series, time) => Math.min(1000, 1000 * (1 - (series.last.time - time) / series.span))

// Returns { x, text } for up to five round times of day. A label at the very edge would stick out, so it has no text.
export function timeTicks(series) {
  const step = TICK_STEPS.find((one) => series.span / one <= MOST_TICKS) ?? TICK_STEPS.at(-1)
  const ticks = []
  for (let time = Math.ceil((series.last.time - series.span) / step) * step; time < series.last.time; time += step) {
    const x = position(series, time)
    const text = new Date(time).toTimeString().slice(0, step < MINUTE ? 8 : 5)
    ticks.push({ x, text: x < 50 || x > 950 ? '' : text })
  }
  return ticks
}

// Splits samples where some are missing, so that no shape claims values for that time.
function unbrokenRuns(samples) {
  const runs = []
  for (const [i, sample] of samples.entries()) {
    if (i === 0 || sample.time - samples[i - 1].time > GAP_MS) runs.push([])
    runs.at(-1).push(sample)
  }
  return runs
}

const point = (series, sample, value, top) => `${position(series, sample.time).toFixed(1)},${(100 - (100 * value) / top).toFixed(2)}`

// One path of closed shapes per key, each on top of those before it, in a box of width 1000 and height 100.
export function stackedAreas(series, top) {
  const runs = unbrokenRuns(series.samples)
  const floors = new Map(series.samples.map((sample) => [sample, 0]))
  const edge = (run) => run.map((sample) => point(series, sample, floors.get(sample), top))
  return series.keys.map((key) => {
    const shapes = runs.map((run) => {
      const below = edge(run).reverse()
      for (const sample of run) floors.set(sample, floors.get(sample) + (sample.values[key] ?? 0))
      return `M${[...edge(run), ...below].join('L')}Z`
    })
    return { key, path: shapes.join('') }
  })
}

// The same box; `key` over time as an open path. "h0" makes a single sample visible, as a dot.
export function linePath(series, key, top) {
  return unbrokenRuns(series.samples.filter((sample) => Number.isFinite(sample.values[key])))
    .map((run) => `M${run.map((sample) => point(series, sample, sample.values[key], top)).join('L')}h0`)
    .join('')
}
