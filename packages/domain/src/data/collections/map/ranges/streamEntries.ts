/**
 * `stream` of a map or an index. It reads its first page as `entries` does. Later pages must see the same snapshot. So
 * inside a transaction, the stream keeps a copy of the transaction's earlier writes. Outside, it holds the version of
 * the first page.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import { hasCode, isTransient } from "../../../../backend/errors.ts"
import type { StoreError } from "../../../../backend/StoreError.ts"
import { channelsOfReads } from "../../../../core/keys/Channels.ts"
import type { Key } from "../../../../core/keys/Key.ts"
import type { Range } from "../../../schema/keys/KeyRange.ts"
import { bytesOfItem, PageLength } from "../../../../stm/store/PageLength.ts"
import { pageItems } from "../../../../stm/store/scan.ts"
import { StepLimit } from "../../../../stm/store/StepLimit.ts"
import { storeIn } from "../../../../stm/engine/StoreKey.ts"
import { FrozenRanges } from "../../../../stm/kernel/FrozenRanges.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import type { HeldVersion } from "../../../../stm/past/HeldVersion.ts"
import { outsideTransactions } from "../../../../stm/context/outsideTransactions.ts"
import { retryWhole } from "../../../../stm/context/outageRetries.ts"
import { attemptOf, transact } from "../../../../stm/run/runTransaction.ts"
import { RangePage } from "../../base/inPages.ts"
import { decodeEntries, type EntrySource } from "./EntrySource.ts"

type Entries<K, V> = Stream.Stream<readonly [K, V], StoreError, any>

/** Runs the read of a page. */
type Runner = <A>(read: Effect.Effect<A, StoreError, any>) => Effect.Effect<A, StoreError, any>

/** How a stream keeps the state that its first page has seen. */
interface SnapshotKeeper<State> {
  /** Runs the read of the first page. */
  readonly runFirst: Runner
  /** Called by the operation of the first page. That operation may run again, so this must have no side effect. */
  readonly stateOf: (tx: TxView) => State
  /**
   * Returns the function that runs the reads of the later pages. `keep` is called within `runFirst`, so that a busy
   * store can't truncate the version from its log before it is held.
   */
  readonly keep: (state: State) => Effect.Effect<Runner, StoreError, any>
}

/** Where a page begins: after this key. `rows` is the number of rows in the earlier pages. */
interface Position {
  readonly after: Key | undefined
  readonly rows: number
}

export const streamEntries = <I, K, V>(source: EntrySource<I, K, V>, range: Range<I> | undefined): Entries<K, V> =>
  Stream.unwrap(
    Effect.withFiber((fiber) => {
      if (attemptOf(fiber) !== undefined)
        return Effect.succeed(streamPages(source, range, keeperInTransaction(source, range)))
      return Effect.succeed(source.scan?.(range) ?? streamPages(source, range, keeperOutsideTransaction(source, range)))
    })
  )

const streamPages = <I, K, V, State>(
  source: EntrySource<I, K, V>,
  range: Range<I> | undefined,
  { keep, runFirst, stateOf }: SnapshotKeeper<State>
): Entries<K, V> => {
  const steps = new StepLimit(pageItems)
  const lengths = new PageLength(pageItems)
  const read = ({ after, rows }: Position, allowed: number) => {
    const length = Math.min(allowed, lengths.next)
    const page = new RangePage(after, rows, length)
    return source.readItems("stream", range, page, (tx, items) => {
      const entries = decodeEntries(source, tx, items)
      // A page that `offset` skips has no items, and needs no memory.
      lengths.note(
        length,
        items.reduce((sum, item) => sum + bytesOfItem(item), 0)
      )
      const next = page.lastKey === undefined ? undefined : { after: page.lastKey, rows: rows + length }
      return { entries, next, state: rows === 0 && next !== undefined ? stateOf(tx) : undefined }
    })
  }
  const laterPages = (start: Position, run: Runner) =>
    Stream.paginate(start, (position) =>
      Effect.map(
        steps.run((length) => run(read(position, length))),
        ({ entries, next }) => [entries, Option.fromUndefinedOr(next)] as const
      )
    )
  const begin = Effect.fnUntraced(function* (length: number) {
    const { entries, next, state } = yield* read({ after: undefined, rows: 0 }, length)
    const first: Entries<K, V> = Stream.fromArray(entries)
    return next === undefined ? first : Stream.concat(first, laterPages(next, yield* keep(state!)))
  })
  return Stream.unwrap(steps.run((length) => runFirst(begin(length))))
}

/** For a stream inside a transaction. Later pages must not see what the transaction writes while the stream runs. */
const keeperInTransaction = <I>(
  source: EntrySource<I, any, any>,
  range: Range<I> | undefined
): SnapshotKeeper<FrozenRanges> => ({
  runFirst: (read) => read,
  stateOf: (tx) => new FrozenRanges(tx, source.cellsOf(tx, range)),
  keep: (frozen) =>
    Effect.succeed<Runner>((read) => Effect.withFiber((fiber) => frozen.read(read, attemptOf(fiber), fiber)))
})

/**
 * Whether to retry a page after this error. Once the version of this stream is lost, it does not come back, so retrying
 * would never end. The page then fails with `SnapshotLost`, or with the error that has ended the stream of changes.
 */
const isOutage = (error: StoreError, held: HeldVersion): boolean =>
  isTransient(error) && !hasCode(error, "SnapshotLost") && error !== held.loss?.error

/**
 * For a stream outside a transaction. Each page is a transaction of its own, at the version of the first page. So the
 * stream can wait for the end of an outage, and continue where it was.
 */
const keeperOutsideTransaction = <I>(source: EntrySource<I, any, any>, range: Range<I> | undefined) => {
  const { name, store } = source.base
  const options = { label: `${name}.${source.labelOf("stream")}`, readOnly: true }
  const stateOf = (tx: TxView) => ({
    nowMillis: tx.nowMillis(),
    version: tx.version,
    channels: channelsOfReads({ keys: [], ranges: source.cellsOf(tx, range) })
  })
  const keeper: SnapshotKeeper<ReturnType<typeof stateOf>> = {
    runFirst: (read) => retryWhole(store, transact(read, store, options)),
    stateOf,
    keep: Effect.fnUntraced(function* ({ channels, nowMillis, version }) {
      const { engine } = yield* storeIn(store)
      const held = yield* Effect.acquireRelease(
        Effect.sync(() => engine.past.open(version, { name: options.label, channels })),
        (own) => Effect.sync(() => own.close())
      )
      const later = { ...options, asOf: { held, nowMillis } }
      // A transaction may pull a page (`Stream.toPull`). As its branch, the read would see the version of that transaction.
      const run: Runner = (read) =>
        outsideTransactions(retryWhole(store, transact(read, store, later), (error) => isOutage(error, held)))
      return run
    })
  }
  return keeper
}
