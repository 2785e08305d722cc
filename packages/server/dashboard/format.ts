/** Formats numbers, times and values for people who read the dashboard. */
import { maskText } from "@weft/domain/core/values/Secrets"

/** `1234567` is `1.2 M`, `0.123` is `0.12`. */
export const shortNumber = (n: number): string => {
  for (const [unit, size] of [
    ["G", 1e9],
    ["M", 1e6],
    ["k", 1e4]
  ] as const) {
    if (Math.abs(n) >= size) return `${(n / (unit === "k" ? 1e3 : size)).toFixed(1)} ${unit}`
  }
  return String(Math.abs(n) >= 10 ? Math.round(n) : Math.round(n * 10) / 10)
}

export const bytes = (n: number): string =>
  n >= 1024 ** 3 ? `${(n / 1024 ** 3).toFixed(1)} GB` : `${Math.round(n / 1024 ** 2)} MB`

/** `250 ms`, `90 s`, `12 min`, `5.5 h`, `3.2 d`. */
export const duration = (millis: number): string => {
  const seconds = millis / 1000
  if (millis > 0 && millis < 1_000) return `${Math.round(millis)} ms`
  if (seconds < 100) return `${Math.round(seconds)} s`
  if (seconds < 6000) return `${Math.round(seconds / 60)} min`
  return seconds < 172_800 ? `${(seconds / 3600).toFixed(1)} h` : `${(seconds / 86_400).toFixed(1)} d`
}

/** `2026-12-24 09:30:00` in the time zone of the browser. */
export const time = (date: Date): string => {
  const [year, ...rest] = [
    date.getFullYear(),
    date.getMonth() + 1,
    date.getDate(),
    date.getHours(),
    date.getMinutes(),
    date.getSeconds()
  ]
  const [month, day, hour, minute, second] = rest.map((part) => String(part).padStart(2, "0"))
  return `${year}-${month}-${day} ${hour}:${minute}:${second}`
}

/** `1,234,567`. */
export const count = (n: number): string => n.toLocaleString("en")

/** `1 job`, `200 jobs`. */
export const some = (n: number, noun: string): string => `${count(n)} ${noun}${n === 1 ? "" : "s"}`

/** The store's time minus that of the browser, in milliseconds. */
let storeAheadMillis = 0

/** Notes the store's time. The own clock of the browser may be wrong, so it only counts on from there. */
export const setStoreTime = (millis: number): void => void (storeAheadMillis = millis - Date.now())

/** Returns the store's time: the own clock of the browser, corrected. */
export const storeTime = (): number => Date.now() + storeAheadMillis

/** `5 min ago`, `in 3.2 d`. */
export const relative = (millis: number): string => {
  const ahead = millis - storeTime()
  if (!Number.isFinite(ahead)) return "never"
  if (Math.abs(ahead) < 1_000) return "now"
  return ahead > 0 ? `in ${duration(ahead)}` : `${duration(-ahead)} ago`
}

const isoTime = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z$/

export const isTime = (json: unknown): json is string =>
  typeof json === "string" && isoTime.test(json) && !Number.isNaN(Date.parse(json))

export const dots = "••••••••"

/** A value as JSON on several lines, with dots for each hidden secret. */
export const indented = (json: unknown): string =>
  JSON.stringify(json, undefined, 2).replaceAll(/\{\s*"\$weft": "redacted"\s*\}/g, dots)

/** A value in one line. */
export const text = (json: unknown): string => {
  if (isTime(json)) return time(new Date(json))
  return (typeof json === "string" ? json : json === undefined ? "" : JSON.stringify(json)).replaceAll(maskText, dots)
}

const uuid = /[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}/gi

/** Words and numbers have long runs of digits, or of letters of one case. A hash or a random token has few. */
const isRandom = (word: string): boolean =>
  /\d/.test(word) && word.match(/\d+|[a-z]+|[A-Z]+/g)!.length > word.length / 4

/** Base64 may have dashes. So has a slug, but that has no capitals. */
const isToken = (word: string): boolean => /[A-Z]/.test(word) && isRandom(word)

const isHash = (word: string): boolean => /^\d*[a-f][\da-f]*$/i.test(word) || isRandom(word)

/** Ids that sort by time begin alike, so this keeps more of the end. */
const shortened = (id: string): string => `${id.slice(0, 4)}…${id.slice(-6)}`

/** Shortens the UUIDs, hashes and random tokens in a text: `0193…c2a4f1`. */
export const shortIds = (whole: string): string =>
  whole
    .replace(uuid, shortened)
    .replace(/[\w-]{20,}/g, (word) => (isToken(word) ? shortened(word) : word))
    .replace(/[a-z\d]{20,}/gi, (word) => (isHash(word) ? shortened(word) : word))

export const isRecord = (json: unknown): json is Readonly<Record<string, unknown>> =>
  typeof json === "object" && json !== null && !Array.isArray(json)

/** `red, green` for a list of words or numbers, and a dash for `null`. Else as `text`. */
export const inList = (json: unknown): string => {
  if (json === null) return "–"
  const isFlat =
    Array.isArray(json) &&
    json.length > 0 &&
    json.every((each) => /^[^,]+$/.test(text(each)) && typeof each !== "object")
  return isFlat ? json.map(text).join(", ") : text(json)
}

/** A question has room for this many characters of a value. */
const maxQuoted = 240

/** Names a value in a question or a notice. Long keys often differ only at their end, so this cuts out the middle. */
export const quoted = (whole: string): string => {
  const name = shortIds(whole)
  return `“${name.length > maxQuoted ? `${name.slice(0, maxQuoted - 40)}…${name.slice(-40)}` : name}”`
}

/** The zone in which the dashboard shows times, and in which a search means them. */
export const { timeZone } = new Intl.DateTimeFormat().resolvedOptions()
