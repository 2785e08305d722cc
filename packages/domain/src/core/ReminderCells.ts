/**
 * Defines where a store keeps its reminders. A *reminder* asks any process to look for expired cells in a *subject*: a
 * collection, an election or a barrier. It is the cell `(null, "due", time, ...subject)`, whose value does not matter.
 */
import type { Range } from "./commits/Commit.ts"
import { type Key, prefixEnd } from "./keys/Key.ts"
import { encodePart } from "./keys/KeyCodec.ts"
import { decodePart } from "./keys/KeyDecode.ts"
import { shared } from "./SystemKeys.ts"

/**
 * A reminder is due at least this long after the expiry, in milliseconds. So a process that has the collection's handle
 * usually evicts the values first.
 */
export const graceMillis = 60_000

/**
 * A reminder is set for an expiry at most this far ahead, in milliseconds. So the reminder of a dropped collection does
 * not stay for years.
 */
const maxAheadMillis = 30 * 86_400_000

const subjectStart = shared.reminders.length + encodePart(0).length

export const keyOf = (millis: number, subject: Key): Key => shared.reminders + encodePart(millis) + subject

/** Returns the key with which all cells of a reminder's subject begin. */
export const subjectOf = (key: Key): Key => key.slice(subjectStart)

/** Returns the time of a reminder, in milliseconds since 1970. */
export const timeOf = (key: Key): number => decodePart(key, shared.reminders.length).part as number

/** The reminder that is due first. */
export const first: Range = { start: shared.reminders, end: prefixEnd(shared.reminders), limit: 1 }

/** The reminders whose time has come, the oldest first. */
export const dueAt = (nowMillis: number, limit: number): Range => ({
  start: shared.reminders,
  end: keyOf(nowMillis + 1, ""),
  limit
})

/**
 * Returns the time of the reminder for an expiry time. It is rounded up, by a minute or by up to a quarter of the wait. So
 * all writers of a collection share a few cells.
 */
export const timeFor = (expiryMillis: number, nowMillis: number): number => {
  const aheadMillis = Math.min(Math.max(expiryMillis - nowMillis, 0), maxAheadMillis)
  let unitMillis = graceMillis
  while (8 * unitMillis <= aheadMillis) unitMillis *= 2
  return Math.ceil((nowMillis + aheadMillis + graceMillis) / unitMillis) * unitMillis
}
