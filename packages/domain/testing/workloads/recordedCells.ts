/**
 * Reads and writes single keys in random workloads for tests of a store, and records each operation for a check of
 * serializability. Each write gets a unique stamp, so the check knows which write a read has seen.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../src/backend/StoreError.ts"
import type { Store } from "../../src/stm/store/Store.ts"
import type { Op } from "../History.ts"
import * as Cells from "../internal/Cells.ts"
import type { Context } from "./harness.ts"

type Stamped = readonly [payload: number, stamp: number]

/** Reads a key and records the stamp. Returns the value, or `undefined` if the key was never written. */
export const read = (name: string, ops: Array<Op>): Effect.Effect<number | undefined, StoreError, Store> =>
  Effect.map(Cells.get(name), (json) => recordRead(name, json, ops))

/** Records a read that was done in another way, for example as part of a range. Returns the value. */
export const recordRead = (name: string, json: Cells.Json | undefined, ops: Array<Op>): number | undefined => {
  const stamped = json as Stamped | undefined
  ops.push({ f: "read", key: name, value: stamped === undefined ? null : stamped[1] })
  return stamped?.[0]
}

/** Writes a value with a new stamp, and records it. */
export const write = (
  context: Context,
  name: string,
  payload: number,
  ops: Array<Op>
): Effect.Effect<void, StoreError, Store> =>
  Effect.suspend(() => {
    const stamp = context.recorder.value()
    ops.push({ f: "write", key: name, value: stamp })
    return Cells.set(name, [payload, stamp])
  })

/** Reports a violation of the invariant. */
export const reportProblem = (context: Context, what: string): void => {
  context.problems.push(`${context.process} at ${context.recorder.now()}: ${what}`)
}
