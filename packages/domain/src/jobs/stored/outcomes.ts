/**
 * Keeps the outcome of a job for those who wait for it, after a newer job has taken its id.
 *
 * If callers keep adding an id, its newest job is never done. So a waiter notes the serial of the job that it means. A
 * job that is replaced leaves no outcome, so the waiter takes the first outcome from that serial on. Each outcome has a
 * cell, which is deleted when it is `maxOutcomes` serials old, or with the last trace of its id.
 */
import type { Range } from "../../core/commits/Commit.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { jsonOf, jsonValue } from "../../core/values/JsonValue.ts"
import type { Value } from "../../core/values/Value.ts"
import type { TxView } from "../../transaction/run/TxView.ts"
import type { JobKeys, StoredJob } from "./JobKeys.ts"
import type { JobRecord } from "./JobValue.ts"

/** How a job has ended. `gone`: it was removed, or nothing is kept of it. */
export interface Outcome extends Pick<JobRecord, "failure" | "result"> {
  readonly serial: number
  readonly state: "completed" | "dead" | "cancelled" | "gone"
}

/** Returns the highest serial for which a job stands. */
export const lastSerialOf = ({ lastSerial, serial = 0 }: JobRecord): number => lastSerial ?? serial

/** Returns the outcome of a job that is done. */
export const outcomeOf = (record: JobRecord): Outcome => {
  const { failure, finished, result, state } = record
  const serial = lastSerialOf(record)
  if (state === "dead" || state === "cancelled") return { serial, state, failure }
  return finished === undefined ? { serial, state: "gone" } : { serial, state: "completed", result }
}

/** How many outcomes of one id are kept. A waiter is late if so many newer jobs have ended before it looks. */
export const maxOutcomes = 32

const keyOf = ({ outcomes }: JobKeys, id: string, serial: number): Key => outcomes + encodePart(id) + encodePart(serial)

/** Returns the range with the outcomes of an id from a serial on. */
export const rangeFrom = (keys: JobKeys, id: string, serial: number): Range => ({
  start: keyOf(keys, id, serial),
  end: prefixEnd(keys.outcomes + encodePart(id))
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
  if (oldest > 0) tx.deleteRange(keyOf(keys, id, 0), keyOf(keys, id, oldest))
  tx.set(keyOf(keys, id, outcome.serial), jsonValue(outcome))
}

/** Called when a job leaves nothing under its id. Only a job with a serial can have had another one before it. */
export const forget = (tx: TxView, keys: JobKeys, { id, record }: StoredJob): void => {
  if (lastSerialOf(record) === 0) return
  const { end, start } = rangeFrom(keys, id, 0)
  tx.deleteRange(start, end)
}
