/**
 * Writes and checks the marker that says which partition a store is, for `PartitionStores.ts`. A process with another
 * count, another order or a wrong address would look for keys where they are not, so it is refused.
 *
 * The first process marks partition 0, then the others, and then records in partition 0 that all are marked. From then
 * on, a store without a marker is a mistake. Processes may do this at the same time, and may die at any step.
 *
 * While `copyFrom` fills a partition, its marker closes it to other processes. Partition 0 is closed first and opened
 * last. So no process starts on a set that has only some of its data.
 */
import * as Effect from "effect/Effect"
import { hasData } from "../admin/backup/Restorer.ts"
import { invalidInput } from "../backend/errors.ts"
import type { StoreError } from "../backend/StoreError.ts"
import { encodePart } from "../core/keys/KeyCodec.ts"
import { type Predecessor, predecessorsKey } from "../core/StoreIdentity.ts"
import { auditLog, partitionMarker, restoreMarker } from "../core/SystemKeys.ts"
import { jsonOf, jsonValue } from "../core/values/JsonValue.ts"
import { keysBelow, readSchemas, schemasPrefix } from "../data/schema/registry/SchemaCells.ts"
import { assignPrefix } from "../stm/store/idempotencyPrefix.ts"
import { partitionChecks, refuseDuringRestore } from "../stm/store/restoreMarker.ts"
import { Store } from "../stm/store/Store.ts"
import type * as Client from "../stm/client/StoreClient.ts"
import type { StoreShape } from "../stm/engine/StoreKey.ts"
import type { TxView } from "../stm/kernel/TxView.ts"
import * as Operation from "../stm/operations/Operation.ts"

export interface Marker {
  /** A random name that all partitions of one set have. */
  readonly set: string
  readonly count: number
  readonly index: number
  /** Only in partition 0, until all others are marked. */
  readonly isNew?: true
  /** Set while `copyFrom` fills the partition: the client id of its latest run. */
  readonly filledBy?: string
}

/** A store, and the partition that this process expects it to be. */
export interface Partition extends Client.Partition {
  readonly store: StoreShape
}

const refusal = ({ label }: Partition, problem: string, advice: string): StoreError =>
  invalidInput(`The store for ${label} ${problem}. Its data was not used. ${advice}`)

const storedMarker = (tx: TxView): Marker | undefined => {
  const value = tx.get(partitionMarker)
  // Only this module writes the cell.
  return value && (jsonOf(value) as Marker)
}

const markerIn = (tx: TxView): Marker | undefined => {
  tx.prefetch([restoreMarker, partitionMarker], [])
  refuseDuringRestore(tx)
  return storedMarker(tx)
}

/** Runs one transaction in a store. */
export const runIn = <A>(store: StoreShape, step: (tx: TxView) => A): Effect.Effect<A, StoreError> =>
  Effect.provideService(Operation.make(Store, "partition", step), Store, store)

const run = <A>({ store }: Partition, step: (tx: TxView) => A) => runIn(store, step)

/** Throws `StoreError` (`InvalidInput`) unless the marker is that of the partition. */
const checkIdentity = (partition: Partition, marker: Marker | undefined, set: string | undefined): Marker => {
  const { count, index } = partition
  if (marker === undefined)
    throw refusal(partition, "is not a partition, but others are in use", "Check its URL, or restore its backup")
  if (marker.count !== count)
    throw refusal(
      partition,
      `is one of ${marker.count} partitions, but this process has ${count}`,
      `Set count to ${marker.count}. To grow, move partitions to more servers, or fill new ones with copyFrom`
    )
  if (marker.index !== index) throw refusal(partition, `is partition ${marker.index}`, "Check the order of the URLs")
  if (set !== undefined && marker.set !== set)
    throw refusal(partition, "belongs to a different set of partitions than the others", "Check the URLs")
  return marker
}

/** Like `checkIdentity`, and also refuses a partition that a copy has not filled yet. */
const check = (partition: Partition, marker: Marker | undefined, set: string | undefined): Marker => {
  if (marker?.filledBy === undefined) return checkIdentity(partition, marker, set)
  throw refusal(
    partition,
    "is being filled by copyFrom",
    "Wait for that copy to finish. If it was stopped, run it again"
  )
}

/** Fails with `InvalidInput` unless the store is this partition of `set`. */
export const verify = (partition: Partition, set: string | undefined): Effect.Effect<Marker, StoreError> =>
  run(partition, (tx) => check(partition, markerIn(tx), set))

/**
 * Makes the engine check the marker whenever it opens a collection in a later epoch than the current one.
 *
 * A store that was deleted comes back empty, in a new epoch. A running transaction may be the first to notice, and then
 * opens its collections again. Without this check it would continue in the empty store.
 */
export const guard = (partition: Partition, set: string): void => {
  const { engine } = partition.store
  const { epoch } = engine
  partitionChecks.set(engine, (tx) => void (tx.epoch > epoch && check(partition, storedMarker(tx), set)))
}

/** Like `verify`, but accepts a store without a marker. */
export const read = (partition: Partition): Effect.Effect<Marker | undefined, StoreError> =>
  run(partition, (tx) => {
    const marker = markerIn(tx)
    return marker && check(partition, marker, undefined)
  })

const refuseData = (partition: Partition, tx: TxView): void => {
  if (hasData(tx))
    throw refusal(partition, "has data, but is not a partition", "Start with empty stores, and fill them with copyFrom")
}

/** Marks a store, unless it has a marker. Without `set`, the store becomes the first partition of a new set. */
const writeMarker = (partition: Partition, set: string | undefined): Effect.Effect<Marker, StoreError> =>
  run(partition, (tx) => {
    const found = markerIn(tx)
    if (found !== undefined) return check(partition, found, set)
    refuseData(partition, tx)
    const { count, index, store } = partition
    const marker: Marker =
      set === undefined ? { set: store.engine.clientId, count, index, isNew: true } : { set, count, index }
    assignPrefix(tx, { name: index, group: marker.set }, marker.set)
    tx.set(partitionMarker, jsonValue(marker))
    return marker
  })

const unbounded = { concurrency: "unbounded", discard: true } as const

/** Marks all partitions of a new set, and verifies those of any other. `found` is what `read` has returned for each. */
export const establish = Effect.fnUntraced(function* (
  all: ReadonlyArray<Partition>,
  found: ReadonlyArray<Marker | undefined>
) {
  const first = all[0]!
  const isUnmarked = found.every((marker) => marker === undefined)
  // All stores are checked for data before the first is marked. Otherwise a start that fails here would already have
  // fixed the count.
  if (isUnmarked)
    yield* Effect.forEach(all, (each) => run(each, (tx) => markerIn(tx) ?? refuseData(each, tx)), unbounded)
  // Partition 0 is read again, because another process may have marked it since `found` was read.
  const { isNew, ...marker } = yield* isUnmarked ? writeMarker(first, undefined) : verify(first, undefined)
  const unverified = all.filter(({ index }) => index > 0 && found[index]?.set !== marker.set)
  yield* Effect.forEach(unverified, (each) => (isNew ? writeMarker : verify)(each, marker.set), unbounded)
  // All partitions are marked now, so `isNew` is removed from the marker of partition 0.
  if (isNew) yield* run(first, (tx) => tx.set(partitionMarker, jsonValue(marker)))
  return marker.set
})

/** The cells in which `copyFrom` keeps its progress (`copy/fill.ts`). */
export const checkpoints = keysBelow(partitionMarker + encodePart("copy"))

/** Fails with `InvalidInput` if a store is a partition. A copy of it alone would lack the keys of the others. */
export const refusePartition = (store: StoreShape): Effect.Effect<void, StoreError> =>
  runIn(store, (tx) => {
    if (markerIn(tx) !== undefined)
      throw invalidInput("The source of copyFrom is one of several partitions. Nothing was copied. Pass their class")
  })

/** Checks that `copyFrom` may fill the partitions. Returns the effect that closes them for all other processes. */
export const prepareFill = Effect.fnUntraced(function* (all: ReadonlyArray<Partition>) {
  const first = yield* run(all[0]!, markerIn)
  const set = first?.set ?? all[0]!.store.engine.clientId
  const checkEmpty = (partition: Partition, tx: TxView) => {
    const marker = markerIn(tx)
    if (marker === undefined) return refuseData(partition, tx)
    if (checkIdentity(partition, marker, set).filledBy !== undefined) return
    // An earlier run was killed while it opened the partitions.
    if (first?.filledBy !== undefined && tx.range({ ...checkpoints, limit: 1 }).length > 0) return
    if (readSchemas(tx, schemasPrefix).some(({ name }) => name !== auditLog))
      throw refusal(
        partition,
        "has collections, of an application or of a complete copy",
        "To copy again, give the option `backend` empty stores for all partitions, such as new namespaces or files"
      )
  }
  const close = (partition: Partition) =>
    run(partition, (tx) => {
      checkEmpty(partition, tx)
      const { count, index, store } = partition
      tx.set(partitionMarker, jsonValue({ set, count, index, filledBy: store.engine.clientId } satisfies Marker))
    })
  yield* Effect.forEach(all, (each) => run(each, (tx) => checkEmpty(each, tx)), unbounded)
  return { close: Effect.andThen(close(all[0]!), Effect.forEach(all.slice(1), close, unbounded)) }
})

/** Runs a transaction of `copyFrom`. Fails if a later run has taken over. */
export const fillStep = <A>(partition: Partition, step: (tx: TxView) => A): Effect.Effect<A, StoreError> =>
  run(partition, (tx) => {
    if (markerIn(tx)?.filledBy === partition.store.engine.clientId) return step(tx)
    throw refusal(partition, "was taken over by another run of copyFrom", "Wait for that run to finish")
  })

/**
 * Records the predecessors: the source stores, whose clients may continue in the partitions. The sources may have the
 * same predecessors of their own.
 */
export const inherit = (all: ReadonlyArray<Partition>, predecessors: ReadonlyArray<Predecessor>) => {
  const value = jsonValue([...new Map(predecessors.map((each) => [each.identity, each])).values()])
  return Effect.forEach(all, (each) => fillStep(each, (tx) => tx.set(predecessorsKey, value)), unbounded)
}

/** Opens the partitions that `copyFrom` has filled. */
export const endFill = Effect.fnUntraced(function* (all: ReadonlyArray<Partition>) {
  const open = (partition: Partition) =>
    fillStep(partition, (tx) => {
      const { count, index, set } = storedMarker(tx)!
      assignPrefix(tx, { name: index, group: set }, set)
      tx.set(partitionMarker, jsonValue({ set, count, index } satisfies Marker))
    })
  yield* Effect.forEach(all.slice(1), open, unbounded)
  yield* open(all[0]!)
  // The copy is complete, so a failure must not say otherwise. A checkpoint that stays does no harm.
  const deleteCheckpoints = (each: Partition) =>
    Effect.ignore(run(each, (tx) => tx.deleteRange(checkpoints.start, checkpoints.end)))
  yield* Effect.forEach(all, deleteCheckpoints, unbounded)
})
