/**
 * Keeps the outcome of a job for the callers of `awaitResult`, after a newer job has taken its id.
 *
 * If callers keep adding an id, its newest job is never done. So a waiter notes the *serial* of the job that it waits
 * for: a number that grows with each job of an id. A job that is replaced leaves no outcome, so the waiter takes the
 * first outcome from that serial on. Each outcome has a cell, which is deleted when it is `maxOutcomes` serials old, or
 * when the id's last job is deleted.
 *
 * An id may be added again after all its cells were deleted. A slow waiter must not mistake that new job for the job
 * that it waits for. So the jobs that follow each other under an id without such a break form a *line*, and each line
 * begins at a random serial.
 */
import type { Range } from "../../../../core/commits/Commit.ts"
import type { Key } from "../../../../core/keys/Key.ts"
import { encodePart } from "../../../../core/keys/KeyCodec.ts"
import { murmur3 } from "../../../../core/keys/murmur3.ts"
import { jsonOf, jsonValue } from "../../../../core/values/JsonValue.ts"
import type { Value } from "../../../../core/values/Value.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import type { JobKeys, StoredJob } from "../JobKeys.ts"
import type { JobMetadata } from "../JobValue.ts"

/** How a job has ended. `gone`: it was removed, or nothing is kept of it. */
export interface Outcome extends Pick<JobMetadata, "failure" | "result"> {
  readonly serial: number
  readonly state: "completed" | "dead" | "cancelled" | "gone"
}

/**
 * Returns the highest serial that gets this job's outcome: its own, or that of a successor that was cancelled with it.
 */
export const lastSerialOf = ({ lastSerial, serial = 0 }: JobMetadata): number => lastSerial ?? serial

/** The distance between the first serials of two lines. */
const lineSerials = 2 ** 20

/**
 * Returns the first serial of a new line, one of 2^28 possible values. The line of a generated id simply begins at 0.
 */
export const firstSerial = (seed: string): number => ((murmur3(seed) >>> 4) + 1) * lineSerials

export const isSameLine = (one: number, other: number): boolean => Math.abs(one - other) < lineSerials

/** Returns the outcome of a job that is done. */
export const outcomeOf = (metadata: JobMetadata): Outcome => {
  const { failure, finished, result, state } = metadata
  const serial = lastSerialOf(metadata)
  if (state === "dead" || state === "cancelled") return { serial, state, failure }
  return finished === undefined ? { serial, state: "gone" } : { serial, state: "completed", result }
}

/** How many outcomes of one id are kept. A waiter is late if this many newer jobs have ended before it checks. */
export const maxOutcomes = 32

const keyOf = ({ outcomes }: JobKeys, id: string, serial: number): Key => outcomes + encodePart(id) + encodePart(serial)

/** Returns the range with the outcomes of a line from a serial on. */
export const rangeFrom = (keys: JobKeys, id: string, serial: number): Range => ({
  start: keyOf(keys, id, serial),
  end: keyOf(keys, id, serial + lineSerials)
})

// The cast is right, because only `keep` writes these cells.
export const decode = (stored: Value): Outcome => jsonOf(stored) as Outcome

/** Returns the outcome of the job with this serial, or of the job that has replaced it, if a newer job has the id. */
export const get = (tx: TxView, keys: JobKeys, id: string, serial: number): Outcome | "late" | undefined => {
  const kept = tx.range(rangeFrom(keys, id, serial))
  if (kept.length === 0) return undefined
  return decode(kept.at(-1)!.value).serial - maxOutcomes >= serial ? "late" : decode(kept[0]!.value)
}

export const keep = (tx: TxView, keys: JobKeys, id: string, outcome: Outcome): void => {
  const oldest = outcome.serial - maxOutcomes + 1
  if (outcome.serial % lineSerials >= maxOutcomes) tx.deleteRange(keyOf(keys, id, 0), keyOf(keys, id, oldest))
  tx.set(keyOf(keys, id, outcome.serial), jsonValue(outcome))
}

/** Deletes the outcomes of an id when its last job is deleted. If that job is the first of its line, there are none. */
export const forget = (tx: TxView, keys: JobKeys, { id, metadata }: StoredJob): void => {
  const last = lastSerialOf(metadata)
  if (last % lineSerials > 0) tx.deleteRange(keyOf(keys, id, 0), keyOf(keys, id, last + 1))
}

/** Returns what stays of a job that is done and deleted, if the job has `uniqueFor` or `keepResult`. */
export const usedMetadataOf = (ended: JobMetadata): JobMetadata | undefined => {
  const { added, finished, keepResult, priority, ready, result, state, uniqueUntil } = ended
  if ((uniqueUntil ?? keepResult) === undefined) return undefined
  if (state !== "completed" && state !== "dead" && state !== "cancelled") return undefined
  const kept = state === "completed" && keepResult !== undefined && { finished, keepResult, result }
  const lastSerial = lastSerialOf(ended) || undefined
  return { state: "used", ended: state, lastSerial, priority, added, ready, uniqueUntil, ...kept }
}
