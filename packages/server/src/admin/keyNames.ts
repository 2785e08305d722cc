/** Names stored keys as their users would: `mails: job 42` instead of `("mails", true, "42")`. Pure. */
import * as Result from "effect/Result"
import { decodePart, formatPart } from "@weft/domain/core/keys/KeyDecode"

/** The parts of a key that `format` has written. The end of a range is no tuple, but it begins with whole parts. */
const partsOf = (formatted: string): ReadonlyArray<string> => {
  if (!formatted.startsWith("0x")) return formatted.match(/"(?:[^"\\]|\\.)*"?|[^\s,()]+/g) ?? []
  const key = Buffer.from(formatted.slice(2), "hex").toString("latin1")
  const parts: Array<string> = []
  for (let at = 0; at < key.length;) {
    const decoded = Result.try(() => decodePart(key, at))
    if (Result.isFailure(decoded)) break
    parts.push(formatPart(decoded.success.part))
    at = decoded.success.next
  }
  return parts
}

const plain = (part: string): string =>
  part.startsWith('"')
    ? Result.getOrElse(
        Result.try(() => String(JSON.parse(part))),
        () => part.slice(1)
      )
    : part

const ofWeft = new Map([
  ["session", "sessions of processes"],
  ["schema", "Schemas"],
  ["lock", "locks"],
  ["waiters", "locks"],
  ["modes", "semaphores"],
  ["latch", "latches"],
  ["barrier", "barriers"],
  ["election", "elections"]
])

const states = ["waiting", "delayed", "blocked", "active", "completed", "dead", "cancelled"]

const inJobs = ([section, first, second]: ReadonlyArray<string>): string => {
  if (section === "true") return first === undefined ? "jobs" : `job ${first}`
  if (first !== undefined && states.includes(first)) return `${section === "null" ? "number of " : ""}${first} jobs`
  if (second !== undefined && ["children", "failure", "next", "outcome", "schedule", "value"].includes(first!))
    return `job ${second}`
  return first === "slot" && second !== undefined ? `group ${second}` : "its workers"
}

const inOthers = (kind: string, [section, ...rest]: ReadonlyArray<string>): string => {
  const [first, second] = rest
  if (["DCounter", "DRef", "DBytes"].includes(kind)) return "its value"
  if (kind === "DTopic") return second !== undefined && section !== "true" ? `subscriber ${second}` : "messages"
  if (!["DMap", "DSet", "DStruct", "DDoc"].includes(kind)) return kind === "TupleSpace" ? "tuples" : "items"
  if (section === "true") return first === undefined ? "a range of keys" : rest.join(", ")
  if (section === "false") return "expiry times"
  if (second !== undefined && ["by", "todo", "flaw", "build"].includes(first!)) return `index ${second}`
  if (second !== undefined && first!.startsWith("total")) return `total ${second}`
  return first === "indexes" ? "its indexes" : "its size"
}

/** `formatted` is a key as `format` or a metric has it. `kinds` has the stored kind of each collection. */
export const keyInWords = (formatted: string, kinds: ReadonlyMap<string, string>): string => {
  const parts = partsOf(formatted)
  const [name = "", ...rest] = parts.map(plain)
  if (parts[0] === "null") return `Weft: ${ofWeft.get(rest[0] ?? "") ?? "its own records"}`
  if (parts[0]?.startsWith('"') !== true) return formatted === "other" ? "other keys" : "a range of keys"
  const kind = kinds.get(name)
  if (kind === undefined || rest.length === 0) return name
  return `${name}: ${kind === "DJobs" ? inJobs(rest) : inOthers(kind, rest)}`
}
