/**
 * Verifies an index: compares every entry of its map with the index cells. The store can't compare code, so only this
 * notices for certain that `of` or a migration has changed without a new `version`. `check` and `migrate` always do it, and
 * a process does it before its first use of an index if the text of these functions is new to the store.
 *
 * Each step is a transaction that only reads. Writers keep the invariant of `IndexCells.ts` for the entries that they
 * change, so the steps need not see one version. Stale cells are no fault, because every read skips them.
 */
import * as Effect from "effect/Effect"
import * as Base64Url from "effect/encoding/Base64Url"
import * as Result from "effect/Result"
import type { StoreError } from "../../backend/StoreError.ts"
import { fromBytes, type Key, toBytes } from "../../core/keys/Key.ts"
import { murmur3 } from "../../core/keys/murmur3.ts"
import type { KeyOf } from "../../schema/Key.ts"
import { inSmallSteps } from "../../store/StepLimit.ts"
import type { TxView } from "../../transaction/kernel/TxView.ts"
import type { Collection } from "../base/Collection.ts"
import type { IndexCells } from "./IndexCells.ts"
import { compareStep, maxBuildItems, witnessOf } from "./indexEntries.ts"
import type { Declared, IndexRecords } from "./IndexRecords.ts"
import { openCells } from "./TotalCells.ts"

/** The part of `MapIndexes` that a verification uses. */
interface Indexes {
  readonly base: Collection<any>
  readonly key: KeyOf<any>
  readonly records: IndexRecords
  operation<A>(run: (tx: TxView) => A): Effect.Effect<A, StoreError, any>
  build(index: IndexCells<any, any>): Effect.Effect<void, StoreError, any>
}

/** How far the comparison of an index with its map is. No entry up to here was missing from the index. */
export interface IndexProgress {
  readonly collection: string
  readonly index: string
  /** Entries that this call has compared. */
  readonly compared: number
  /** Entries of the map, at the last step. */
  readonly size: number
  /** Pass it in `resumeAt` to go on from here. */
  readonly cursor: string
}

/** Options of the comparison of indexes with their maps. */
export interface VerificationOptions<E, R> {
  /** Runs after each step of up to 500 entries. */
  readonly onIndexProgress?: ((progress: IndexProgress) => Effect.Effect<unknown, E, R>) | undefined
  /**
   * The last `cursor` of each index, from an earlier call with the same code. That index is compared from there on. A
   * cursor of an index that was built anew since is ignored.
   */
  readonly resumeAt?: ReadonlyArray<string> | undefined
}

export interface Verification<E, R> extends VerificationOptions<E, R> {
  /** The comparison of an index ends after about so many entries. */
  readonly maxEntries: number
  /** Runs a step, and then lets others run. */
  readonly pace: <A>(step: Effect.Effect<A, StoreError, any>) => Effect.Effect<A, StoreError, any>
}

/** Most witnesses that a generation records. */
const maxWitnesses = 8

/** A cursor is the prefix of the generation's cells, and the suffix of the last entry that was compared. */
const positionsIn = (index: IndexCells<any, any>, cursors: ReadonlyArray<string>): ReadonlyArray<Key> =>
  cursors
    .map((cursor) => fromBytes(Result.getOrElse(Base64Url.decode(cursor), () => new Uint8Array())))
    .filter((key) => key.startsWith(index.cells))
    .map((key) => key.slice(index.cells.length))

/**
 * Returns the suffixes of some entries that a complete index lacks. It stops at the first step that finds any, so the result
 * is empty only if the index lacks none. `isComplete` says that it has come to the end of the map. The verification also ends if
 * the generation is dropped meanwhile, since no process reads that any more.
 */
export const findMissing = Effect.fnUntraced(function* <E, R>(
  indexes: Indexes,
  index: IndexCells<any, any>,
  { maxEntries, onIndexProgress, pace, resumeAt = [] }: Verification<E, R>
): Effect.fn.Return<{ readonly missing: ReadonlyArray<Key>; readonly isComplete: boolean }, StoreError | E, any> {
  const { name: collection, sizeKey } = indexes.base
  let after = positionsIn(index, resumeAt).toSorted().at(-1)
  const step = inSmallSteps(maxBuildItems, (limit) =>
    indexes.operation((tx) =>
      indexes.records.stateOf(tx, index.id) === "ready" ? compareStep(index, tx, after, limit) : undefined
    )
  )
  // The size is read apart from the steps, which would otherwise conflict with every new entry.
  const size = indexes.operation((tx) => tx.counter(sizeKey))
  for (let compared = 0; compared < maxEntries;) {
    const found = yield* pace(step)
    if (found === undefined || found.missing.length > 0) return { missing: found?.missing ?? [], isComplete: false }
    compared += found.count
    after = found.last ?? after
    if (onIndexProgress !== undefined && after !== undefined) {
      const cursor = Base64Url.encode(toBytes(index.cells + after))
      yield* onIndexProgress({ collection, index: index.name, compared, size: yield* size, cursor })
    }
    if (!found.hasMore) return { missing: [], isComplete: true }
  }
  return { missing: [], isComplete: false }
})

/** Returns the fingerprint of some functions. It ignores their layout, and can't see the functions that they call. */
export const codeOf = (functions: ReadonlyArray<unknown>): number =>
  murmur3(
    functions.map((each) => String(each).replace(/(["'`])(?:\\.|(?!\1)[^\\])*\1|\s+/g, (part) => part.trim())).join()
  )

/** Trusts an index from now on. Tells the store, if this process may write, so that the next process needs no verification. */
export const markVerified = (
  indexes: Indexes,
  { code }: Declared<any, any>,
  index: IndexCells<any, any>
): Effect.Effect<void, never, any> => {
  index.isVerified = true
  return Effect.ignore(indexes.operation((tx) => indexes.records.setVerified(tx, index.id, code)))
}

/**
 * Compares a complete index with its map, unless it is known to fit this process's code. Sets `isVerified` or `mismatch`,
 * or neither if it stops at `maxEntries`.
 */
export const verifyIfNewCode = Effect.fnUntraced(function* (
  indexes: Indexes,
  declared: Declared<any, any>,
  index: IndexCells<any, any>,
  maxEntries: number
): Effect.fn.Return<void, StoreError, any> {
  if (index.isVerified || index.mismatch !== undefined) return
  const { records } = indexes
  const { isVerified, state } = yield* indexes.operation((tx) => ({
    state: records.stateOf(tx, index.id),
    isVerified: records.isVerifiedFor(tx, index.id, declared.code)
  }))
  index.isVerified = isVerified
  if (isVerified || state !== "ready") return
  const { isComplete, missing } = yield* findMissing<never, never>(indexes, index, { maxEntries, pace: thenYield })
  if (missing.length > 0) index.mismatch = index.differsAt(missing[0]!)
  else if (isComplete) yield* markVerified(indexes, declared, index)
})

export const thenYield: Verification<never, never>["pace"] = (step) => Effect.tap(step, Effect.yieldNow)

/**
 * Builds a new generation beside one that lacks the entries `missing`, and then marks the old one as `dropping`. All
 * processes then open the index again. Adding the missing cells would be cheaper, but a running process with the other `of`
 * would never notice it, and would spoil the index again.
 */
export const replace = Effect.fnUntraced(function* (
  indexes: Indexes,
  { code, definition, options }: Declared<any, any>,
  old: IndexCells<any, any>,
  missing: ReadonlyArray<Key>
): Effect.fn.Return<void, StoreError, any> {
  const { base, key, records } = indexes
  const generation = yield* indexes.operation((tx) => {
    if (records.stateOf(tx, old.id) !== "ready") return undefined
    const present = missing.slice(0, maxWitnesses).filter((each) => tx.get(base.items + each) !== undefined)
    const witnesses = present.map((entrySuffix) => witnessOf(old, tx, entrySuffix))
    return records.replacementOf(tx, old.id) ?? records.add(tx, definition, code, { id: old.id, witnesses })
  })
  if (generation === undefined) return
  const index = openCells(base, key, generation, options)
  index.isVerified = yield* indexes.operation((tx) => records.isVerifiedFor(tx, index.id, code))
  yield* indexes.build(index)
  yield* indexes.operation((tx) => {
    if (records.stateOf(tx, generation.id) === "ready") records.setState(tx, old.id, "dropping")
  })
})
