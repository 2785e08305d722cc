/**
 * Keeps the outcome of a job for those who wait for it, after a newer job has taken its id.
 *
 * If callers keep adding an id, its newest job is never done. So a waiter notes the serial of the job that it means, and
 * takes the outcome of that job or of a newer one. One cell for each id has the latest such outcome. That cell is
 * deleted with the last job of its id.
 */
import type { Key } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { jsonOf, jsonValue } from "../../core/values/JsonValue.ts"
import type { Value } from "../../core/values/Value.ts"
import type { TxView } from "../../transaction/run/TxView.ts"
import type { JobKeys, StoredJob } from "./JobKeys.ts"
import type { JobRecord } from "./JobValue.ts"

/** How a job has ended. `gone`: it was removed, or nothing is kept of it. */
export interface Outcome extends Pick<JobRecord, "failure" | "result" | "resultShape"> {
  readonly serial: number
  readonly state: "completed" | "dead" | "cancelled" | "gone"
}

/** Returns the highest serial for which a job stands. */
export const lastSerialOf = ({ lastSerial, serial = 0 }: JobRecord): number => lastSerial ?? serial

/** Returns the outcome of a job that is done. */
export const outcomeOf = (record: JobRecord): Outcome => {
  const { failure, finished, result, resultShape, state } = record
  const serial = lastSerialOf(record)
  if (state === "dead" || state === "cancelled") return { serial, state, failure }
  return finished === undefined ? { serial, state: "gone" } : { serial, state: "completed", result, resultShape }
}

const keyOf = ({ outcomes }: JobKeys, id: string): Key => outcomes + encodePart(id)

// The cast is right, because only `keep` writes these cells.
export const decode = (stored: Value): Outcome => jsonOf(stored) as Outcome

export const get = (tx: TxView, keys: JobKeys, id: string): Outcome | undefined => {
  const stored = tx.get(keyOf(keys, id))
  return stored && decode(stored)
}

export const keep = (tx: TxView, keys: JobKeys, id: string, outcome: Outcome): void =>
  tx.set(keyOf(keys, id), jsonValue(outcome))

/** Called when a job is deleted. Only a job with a serial can have had another one before it. */
export const forget = (tx: TxView, keys: JobKeys, { id, record }: StoredJob): void => {
  if (record.serial !== undefined) tx.delete(keyOf(keys, id))
}
