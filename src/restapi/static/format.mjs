// format.mjs: numbers and times as people read them. Anything but a number is "–": not known.

const UNKNOWN = '–'
const known = (value) => typeof value === 'number' && Number.isFinite(value)

export function count(value) {
  if (!known(value)) return UNKNOWN
  if (value >= 1e6) return `${(value / 1e6).toFixed(value < 1e7 ? 1 : 0)}M`
  if (value >= 1e4) return `${(value / 1e3).toFixed(value < 1e5 ? 1 : 0)}k`
  if (value >= 10 || Number.isInteger(value)) return Math.round(value).toLocaleString('en')
  return value.toFixed(1)
}

export function bytes(value) {
  if (!known(value)) return UNKNOWN
  const units = ['B', 'kB', 'MB', 'GB', 'TB']
  let step = 0
  while (value >= 1024 && step < units.length - 1) {
    value /= 1024
    step++
  }
  return `${value < 10 && step > 0 ? value.toFixed(1) : Math.round(value)} ${units[step]}`
}

export function milliseconds(value) {
  if (!known(value)) return UNKNOWN
  if (value >= 1000) return `${(value / 1000).toFixed(1)} s`
  return `${value < 1 ? value.toFixed(2) : value < 100 ? value.toFixed(1) : Math.round(value)} ms`
}

// The two largest units: "3 d 4 h".
export function duration(seconds) {
  if (!known(seconds)) return UNKNOWN
  const parts = [['d', 86400], ['h', 3600], ['min', 60], ['s', 1]]
  const words = []
  let rest = Math.max(0, Math.floor(seconds))
  for (const [unit, size] of parts) {
    const whole = Math.floor(rest / size)
    if (whole > 0 || (unit === 's' && words.length === 0)) words.push(`${whole} ${unit}`)
    else if (words.length > 0) break
    rest -= whole * size
    if (words.length === 2) break
  }
  return words.join(' ')
}

export function percent(part, whole) {
  return known(part) && known(whole) && whole > 0 ? `${Math.round((100 * part) / whole)} %` : UNKNOWN
}

// What a standby has not replayed yet, and how old what it shows is.
export function lag(delayBytes, delaySeconds) {
  if (!known(delayBytes)) return UNKNOWN
  if (delayBytes <= 0) return 'no lag'
  return known(delaySeconds) && delaySeconds >= 0.1
    ? `${bytes(delayBytes)}, ${delaySeconds.toFixed(1)} s`
    : bytes(delayBytes)
}

// A message of the API as a sentence. A name such as max_pool or db1 keeps its small letter.
export function sentence(text) {
  return text.replace(/^(?!pgbalancer|bctl)[a-z](?=[a-z]*[ ,;:])/, (letter) => letter.toUpperCase()).replace(/[^.?]$/, '$&.')
}

// Time of day, here; with the date if it is another day.
export function clock(text, now = new Date()) {
  const time = new Date(text)
  if (Number.isNaN(time.getTime())) return UNKNOWN
  const two = (value) => String(value).padStart(2, '0')
  const day = time.toDateString() === now.toDateString() ? '' : `${time.getMonth() + 1}/${time.getDate()} `
  return `${day}${two(time.getHours())}:${two(time.getMinutes())}:${two(time.getSeconds())}`
}
