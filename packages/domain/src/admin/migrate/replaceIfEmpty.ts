/**
 * Gives an empty collection the Schema of this process, if that Schema is incompatible with the stored ones.
 * `Migrations.migrate` tries this before it rewrites anything.
 *
 * One transaction finds no value, marks the stored schemas as dropped, and registers the new one. So no value of an old
 * process can slip in between, and these processes are fenced off as after a drop. Unlike a drop, it removes no cell: a
 * pause, limits, used ids and subscriptions stay.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Collection } from "../../data/collections/base/Collection.ts"
import { prefixEnd, successor } from "../../core/keys/Key.ts"
import { toCounter } from "../../core/values/Value.ts"
import { noteOwnDrop } from "../../data/schema/registry/revision.ts"
import { keysOf } from "../../data/schema/registry/valueCells.ts"
import type { StoreShape } from "../../stm/engine/StoreKey.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import * as Operation from "../../stm/operations/Operation.ts"
import { JobKeys } from "../../work/jobs/stored/JobKeys.ts"

/**
 * The maximum number of cells without a value of the collection, such as used ids of jobs, that the transaction reads.
 * A collection with more does not count as empty.
 */
const maxOtherCells = 10_000

const isEmpty = (tx: TxView, { name, registration }: Collection<any>): boolean => {
  // The elements of a set are only keys, so they have no schema number. An empty set has only its size.
  const isData = (item: Item) =>
    registration.description.value === undefined
      ? toCounter(item.value) !== 0
      : registration.locations.tagIn(item) !== 0
  const { end, start: first } = keysOf(name)
  const { lastValues } = new JobKeys(name)
  // The first pages are small, because any values usually come early in the scan, and may be large.
  for (
    let [start, limit, count] = [first, 8, 0];
    count < maxOtherCells;
    count += limit, limit = Math.min(2 * limit, 256)
  ) {
    const items = tx.range({ start, end, limit })
    if (items.some(isData)) return false
    if (items.length < limit) return true
    // A job queue may remember the values of millions of ids that are gone.
    const { key } = items.at(-1)!
    start = key.startsWith(lastValues) ? prefixEnd(lastValues) : successor(key)
  }
  return false
}

export const replaceIfEmpty = (base: Collection<any>): Effect.Effect<void, StoreError, any> =>
  Effect.gen(function* () {
    const { name, registration, store } = base
    const revision = yield* Operation.make(store, `${name}.migrate`, (tx) =>
      registration.isSchemaRefused(tx) && isEmpty(tx, base) ? registration.replaceSchemas(tx) : undefined
    )
    if (revision === undefined) return
    const { engine }: StoreShape = yield* store
    noteOwnDrop(engine, name, revision)
    engine.forgetOpened()
  })
