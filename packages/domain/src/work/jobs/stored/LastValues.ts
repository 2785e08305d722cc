/**
 * The cells in which a queue remembers the last value of each id, also after its job has gone (`keyPrefix.ts`).
 *
 * A job may wait for months, and may end in a release that knows nothing of these cells. So a cell gets no expiry time
 * when it is written. The daily sweep of the queue passes over all cells, notes when it first misses a cell's job, and
 * deletes the cell `keepLastValueMillis` later. Jobs that only wait need no sweeps: their take or removal asks for one.
 */
import { type Key, prefixEnd, successor } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import { decodePart } from "../../../core/keys/KeyDecode.ts"
import { jsonOf, jsonValue } from "../../../core/values/JsonValue.ts"
import type { VaryingPart } from "../../../core/values/varyingParts.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import type { JobCells } from "./JobCells.ts"

/** Most services forget an idempotency key after a day. */
export const keepLastValueMillis = 3 * 86_400_000

export interface ValueDigest {
  readonly schema: number
  /** The hash of the value, and that of the value without its defaults, if it has any. */
  readonly whole: string
  readonly bare?: string | undefined
  readonly varying?: ReadonlyArray<VaryingPart> | undefined
}

export interface LastValue extends ValueDigest {
  /** The mark in the value's idempotency key. */
  readonly mark?: string | undefined
  readonly goneMillis?: number | undefined
}

export const lastValueKey = ({ lastValues }: JobCells, id: string): Key => lastValues + encodePart(id)

export const getLastValue = (tx: TxView, cells: JobCells, id: string): LastValue | undefined => {
  const stored = tx.get(lastValueKey(cells, id))
  // The cast is right, because these cells have nothing else.
  return stored && (jsonOf(stored) as LastValue)
}

/** How far a pass has come, and whether it has kept a cell whose job is gone. */
type Cursor = readonly [id: string, hasGone: boolean]

/** Continues the pass over up to `limit` cells. Returns whether it has `more` to do now, or `later`, or `none`. */
export const sweepLastValues = (tx: TxView, cells: JobCells, limit: number): "more" | "later" | "none" => {
  const stored = tx.get(cells.lastValuesCursor)
  // The cast is right, because only this function writes the cursor.
  const cursor = stored && (jsonOf(stored) as Cursor)
  const start = cursor === undefined ? cells.lastValues : successor(lastValueKey(cells, cursor[0]))
  // The peek keeps new ids from conflicting with the pass.
  const page = tx.peek({ start, end: prefixEnd(cells.lastValues), limit })
  const ids = page.map(({ key }) => decodePart(key, cells.lastValues.length).part as string)
  tx.prefetch([...page.map(({ key }) => key), ...ids.map((id) => cells.jobs + encodePart(id))], [])
  for (const id of ids) {
    const [key, last, state] = [lastValueKey(cells, id), getLastValue(tx, cells, id), cells.locatedState(tx, id)]
    if (last === undefined) continue
    const isGone = state === undefined || state === "used" || state === "completed"
    if (isGone !== (last.goneMillis !== undefined))
      tx.set(key, jsonValue({ ...last, goneMillis: isGone ? tx.nowMillis() : undefined }))
    else if (isGone && last.goneMillis! + keepLastValueMillis <= tx.nowMillis()) tx.delete(key)
  }
  const hasGone = cursor?.[1] === true || ids.some((id) => getLastValue(tx, cells, id)?.goneMillis !== undefined)
  if (page.length === limit) tx.set(cells.lastValuesCursor, jsonValue([ids.at(-1), hasGone]))
  else if (cursor !== undefined) tx.delete(cells.lastValuesCursor)
  return page.length === limit ? "more" : hasGone ? "later" : "none"
}
