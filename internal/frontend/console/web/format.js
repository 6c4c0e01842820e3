// Numbers, times and commands as text. JSON leaves out zeros, so undefined is 0. null is "not measured".

export const NONE = '–'

export const number = (n = 0) => n === null ? NONE : Math.round(n).toLocaleString('en-US')
export const orNone = (n, format = number) => n ? format(n) : NONE
export const plural = (n = 0, one, many = one + 's') => `${number(n)} ${n === 1 ? one : many}`
export const percent = (part = 0, all) => `${all ? Math.floor(100 * part / all) : 0} %`
export const rate = (n = 0) => n > 0 && n < 9.95 ? String(+Math.max(n, 0.1).toFixed(1)) : number(n)

export function bytes(n = 0) {
  if (n === null) return NONE
  let unit = 0
  for (; n >= 999.5 && unit < 4; unit++) n /= 1000
  return `${n.toFixed(unit && n < 99.95 ? 1 : 0)} ${['B', 'kB', 'MB', 'GB', 'TB'][unit]}`
}

export function latency(seconds = 0) {
  if (seconds === null) return NONE
  if (seconds >= 1) return `${seconds.toFixed(1)} s`
  const ms = seconds * 1000
  return `${ms.toFixed(ms < 0.995 ? 2 : ms < 9.95 ? 1 : 0)} ms`
}

export function duration(ms) {
  const s = Math.max(0, Math.round(ms / 1000))
  if (s < 120) return `${s} s`
  if (s < 7200) return `${Math.floor(s / 60)} min`
  return s < 172800 ? `${Math.floor(s / 3600)} hours` : `${number(Math.floor(s / 86400))} days`
}

export const day = ms => new Date(ms).toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })
export const clock = ms => new Date(ms).toTimeString().slice(0, 8)
export const utc = ms => new Date(ms).toISOString().slice(0, 19) + 'Z'

export function moment(ms) {
  const at = new Date(ms)
  if (at.toDateString() === new Date().toDateString()) return clock(ms)
  return `${day(ms)}, ${clock(ms).slice(0, 5)}`
}

// quote returns a key as a word for bash or zsh. Keys have \xNN for bytes that cannot be shown.
function quote(key) {
  if (/^[\w./:@,+-]+$/.test(key)) return key
  return /[\\']/.test(key) ? `$'${key.replace(/'|\\(?!x[0-9a-f]{2})/gi, '\\$&')}'` : `'${key}'`
}

// etcdctl returns a command for keys. It is null if a shell cannot pass them: a zero byte would cut a key.
export function etcdctl(verb, keys, flags = '') {
  if (keys.some(k => k.includes('\\x00') || k.length > 100000)) return null
  const words = keys.map(quote).join(' ')
  return ['etcdctl', verb, ...keys.some(k => k.startsWith('-')) ? [flags, '--', words] : [words, flags]].filter(Boolean).join(' ')
}

// lastPart returns the name of a key without the groups that it is in.
export const lastPart = key => key.slice(key.lastIndexOf('/', key.length - 2) + 1) || key
