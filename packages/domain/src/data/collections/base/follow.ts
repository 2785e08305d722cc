/**
 * Implements `follow` of a map or set: a snapshot, and then its changes.
 *
 * Reading a large snapshot takes longer than a busy store keeps its commits in its log. So the follower receives
 * changes from the first page on, and never stops receiving for long:
 * 1. It reads the pages, each at whatever version the store has. Meanwhile it keeps the newest cell of each changed
 *    key.
 * 2. When the changes have reached the version of the last page, these cells replace those of the pages. The result is
 *    the content at that version. So the snapshot needs no more memory than the range, however much others write.
 * 3. Later changes wait in a queue while the consumer handles the snapshot. The queue holds as many changes as the
 *    snapshot has entries. If the consumer is further behind, a new snapshot is cheaper.
 */
import * as Arr from "effect/Array"
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Queue from "effect/Queue"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../../backend/StoreError.ts"
import { storeNow } from "../../../backend/time/storeTime.ts"
import { sleepUntil } from "../../../backend/time/timers.ts"
import type { Change, Entry } from "../../../core/commits/Commit.ts"
import { rangeOf as onlyKey } from "../../../core/commits/Reads.ts"
import { epochOf, type Version } from "../../../core/commits/Version.ts"
import type { Key, KeySpan } from "../../../core/keys/Key.ts"
import type { Value } from "../../../core/values/Value.ts"
import { expiryOf } from "../../../core/values/ValueMetadata.ts"
import { scheduleEviction } from "../../expiry/scheduleEviction.ts"
import { tryRead } from "../../schema/CollectionValues.ts"
import type { KeyOf } from "../../schema/keys/Key.ts"
import { rangeOf, type ReadBounds } from "../../schema/keys/KeyRange.ts"
import { hasImportMark } from "../../schema/registry/importMark.ts"
import { historyKey } from "../../schema/registry/SchemaCells.ts"
import { isRestoreNotComplete } from "../../../stm/store/restoreMarker.ts"
import { scanToEnd } from "../../../stm/store/scan.ts"
import type { Engine } from "../../../stm/engine/Engine.ts"
import { storeIn } from "../../../stm/engine/StoreKey.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { onlyOutside, waitInstead } from "../../../stm/context/onlyOutside.ts"
import { retryWhole } from "../../../stm/context/outageRetries.ts"
import type { Followed } from "./Changes.ts"
import type { Collection } from "./Collection.ts"
import { FollowedCopy, type Row, type RowChange } from "./FollowedCopy.ts"

/** The most entries or changes that one operation decodes. Between two such operations, new changes can arrive. */
const decodeBatchSize = 1024

/** The minimum capacity of the queue of changes. */
const minQueuedChanges = 64

type StoredChange = Omit<RowChange<never, never>, "before" | "after"> & {
  readonly before: Value | undefined
  readonly after: Value | undefined
}

class Follower<K, V> {
  private readonly base: Collection<V>
  private readonly key: KeyOf<K>
  private readonly span: KeySpan
  private readonly engine: Engine
  /**
   * Whether a commit has changed the collection's revision, as a drop does. Later changes may then belong to a new
   * collection with the same name.
   */
  private mayBeDropped = false

  constructor(base: Collection<V>, key: KeyOf<K>, span: KeySpan, engine: Engine) {
    this.base = base
    this.key = key
    this.span = span
    this.engine = engine
  }

  /**
   * Fails if the collection was dropped, and waits during an import. Returns whether a revision has begun after
   * `version`.
   */
  private checkNotDropped(version = Infinity): Effect.Effect<boolean, StoreError, any> {
    this.mayBeDropped = false
    return retryWhole(
      this.base.store,
      this.base.checkedOperation("follow", (tx) => this.base.hasRevisionAfter(tx, version))
    )
  }

  /** Streams one snapshot and its changes. Ends at a gap in the changes, and when an import begins. */
  readonly untilGap: Stream.Stream<Followed<K, V>, StoreError, any> = Stream.unwrap(
    Effect.gen({ self: this }, function* () {
      const { backend, retryingReads } = this.engine
      const scanned = yield* scanToEnd(retryingReads, this.span, storeNow(backend), (entries, at) =>
        this.decode(entries, at)
      )
      if (scanned === undefined) return Stream.empty
      const { changed, nowMillis, rows, version } = scanned
      const capacity = Math.max(minQueuedChanges, rows.length + changed.size)
      const queue = yield* Stream.toQueue(this.changesAfter(version), { capacity })
      // Subscribe first, and check afterwards. The check may take a round trip, and the subscription must begin while
      // the store still remembers the commits after `version`.
      if (yield* this.checkNotDropped(version)) return Stream.empty
      const written = [...changed].flatMap(([key, cell]) => (cell === undefined ? [] : [{ key, cell }]))
      const newRows = yield* this.decode(written, version)
      const copy = new FollowedCopy<K, V>()
      const snapshot = copy.begin([], version, nowMillis)
      const chunks: Array<typeof snapshot> = []
      // Build the snapshot in chunks, and yield in between. In one piece, a million rows would block the process for
      // seconds. It would receive no changes in that time, and a busy store would truncate them from its log.
      for (const chunk of mergedChunks(rows, changed, newRows.toSorted(byKey))) {
        chunks.push(copy.begin(chunk, version, nowMillis))
        if (rows.length > decodeBatchSize) yield* Effect.yieldNow
      }
      const entries = joined(chunks.map((chunk) => chunk.entries))
      const unreadable = joined(chunks.map((chunk) => chunk.unreadable))
      const changes = Stream.fromPull(Effect.succeed(this.next(queue, copy)))
      return Stream.concat(Stream.succeed({ ...snapshot, entries, unreadable }), changes)
    })
  )

  private changesAfter(from: Version): Stream.Stream<StoredChange, StoreError> {
    const { clientId, retryingReads } = this.engine
    const { end, start } = this.span
    const changesOf = (change: Change): ReadonlyArray<StoredChange> => {
      if (change._tag !== "Commit") return []
      const { atMillis, changes, id: origin, version } = change
      const isLocal = origin.client === clientId
      this.mayBeDropped ||= this.base.beginsRevision(change)
      const flag = this.base.migrationFlagOf(change)
      return changes
        .filter(({ key }) => key >= start && key < end)
        .map(({ after, before, key }, index) => ({
          at: key,
          before: before?.value,
          after: after?.value,
          commit: { version, index, origin, isLocal, ...flag, atMillis }
        }))
    }
    const history = historyKey(this.base.name)
    const endsSnapshot = (change: Change): boolean =>
      change._tag === "Gap" ||
      (change._tag === "Commit" &&
        change.changes.some(({ after, key }) => key === history && after && hasImportMark(this.base.name, after.value)))
    return retryingReads
      .changes({
        from,
        ranges: [onlyKey(history), ...this.base.maintenanceRanges, this.span],
        values: true,
        progress: false
      })
      .pipe(
        Stream.takeWhile((change) => !endsSnapshot(change)),
        Stream.map(changesOf),
        Stream.flattenIterable
      )
  }

  /**
   * Returns the next elements: changes from the queue, and entries that have expired. Ends when the queue has ended.
   */
  private next(queue: Queue.Dequeue<StoredChange, any>, copy: FollowedCopy<K, V>) {
    const { backend } = this.engine
    type Elements = readonly [Followed<K, V>, ...Array<Followed<K, V>>]
    const next: Effect.Effect<Elements, any, any> = Effect.gen({ self: this }, function* () {
      const elements: Array<Followed<K, V>> = []
      for (;;) {
        const { nextExpiry } = copy
        const hasChange =
          nextExpiry === undefined ||
          Queue.sizeUnsafe(queue) > 0 ||
          (yield* Effect.raceFirst(
            Effect.as(Queue.peek(queue), true),
            Effect.as(sleepUntil(backend, nextExpiry), false)
          ))
        const stored = hasChange ? yield* Queue.takeBetween(queue, 1, decodeBatchSize) : []
        if (this.mayBeDropped) yield* this.checkNotDropped()
        const changes = hasChange ? yield* this.decodeChanges(stored) : []
        if (changes.some((change) => this.isOutdated(change))) return yield* Cause.done()
        for (const change of changes) elements.push(...copy.apply(change))
        // A change that still waits in the queue may extend the life of an entry. So entries expire only up to the
        // commit time of the last change that was handled here.
        const handledMillis = stored.at(-1)?.commit.atMillis ?? Infinity
        elements.push(...copy.expire(Math.min(handledMillis, yield* storeNow(backend)), decodeBatchSize))
        if (Arr.isArrayNonEmpty(elements)) return elements
      }
    })
    return next
  }

  /**
   * Whether a change can't be read, and is from an earlier epoch. After a restore, that says nothing about the entry,
   * which may be healthy. A new snapshot follows each new epoch anyway, so the follower skips to it.
   */
  private isOutdated({ after, before, commit }: RowChange<K, V>): boolean {
    if (epochOf(commit.version) >= this.engine.epoch) return false
    return [before, after].some((row) => row !== undefined && Result.isFailure(row.entry))
  }

  private rowOf(tx: TxView, at: Key, stored: Value, version: Version): Row<K, V> {
    const base = this.base
    const expiry = expiryOf(stored)
    // The process that wrote the entry may have ended. So this process also schedules its eviction, if it may write.
    if (expiry !== undefined && base.expiring !== undefined) scheduleEviction(tx, base.expiring, expiry, "foreignWrite")
    const key = tryRead(() => this.key.decode(at, base.items.length, this.engine.schemaContext))
    const entry = Result.flatMap(key, (key) =>
      Result.map(base.values.decodePastOrError(tx, stored, at, version), (value) => [key, value] as const)
    )
    return { at, expiry, key: Result.getOrUndefined(key), entry }
  }

  private decode(
    entries: ReadonlyArray<Entry>,
    version: Version
  ): Effect.Effect<ReadonlyArray<Row<K, V>>, StoreError, any> {
    const chunks = Array.from({ length: Math.ceil(entries.length / decodeBatchSize) }, (_, i) =>
      entries.slice(i * decodeBatchSize, (i + 1) * decodeBatchSize)
    )
    const decodeChunk = (chunk: ReadonlyArray<Entry>) =>
      retryWhole(
        this.base.store,
        this.base.operation("follow", (tx) =>
          this.base.values.convertAll(chunk, ({ cell, key }) => this.rowOf(tx, key, cell.value, version))
        )
      )
    return Effect.map(
      Effect.forEach(chunks, (chunk) => Effect.tap(decodeChunk(chunk), Effect.yieldNow)),
      (rows) => rows.flat()
    )
  }

  private decodeChanges(
    changes: ReadonlyArray<StoredChange>
  ): Effect.Effect<ReadonlyArray<RowChange<K, V>>, StoreError, any> {
    return retryWhole(
      this.base.store,
      this.base.operation("follow", (tx) =>
        this.base.values.convertAll(changes, ({ after, at, before, commit }) => ({
          at,
          commit,
          before: before && this.rowOf(tx, at, before, commit.version),
          after: after && this.rowOf(tx, at, after, commit.version)
        }))
      )
    )
  }
}

const byKey = (a: { readonly at: Key }, b: { readonly at: Key }): number => (a.at < b.at ? -1 : 1)

/** Like `chunks.flat()`, but several times faster. */
const joined = <A>(chunks: ReadonlyArray<ReadonlyArray<A>>): ReadonlyArray<A> => {
  const all: Array<A> = []
  for (const chunk of chunks) for (const each of chunk) all.push(each)
  return all
}

/**
 * Yields `rows` without the `changed` keys, together with `newRows`, in chunks. Both lists and the result are in key
 * order.
 */
function* mergedChunks<R extends { readonly at: Key }>(
  rows: ReadonlyArray<R>,
  changed: ReadonlyMap<Key, unknown>,
  newRows: ReadonlyArray<R>
): Generator<ReadonlyArray<R>> {
  let next = 0
  for (let from = 0; from < rows.length; from += decodeBatchSize) {
    const chunk: Array<R> = []
    for (const row of rows.slice(from, from + decodeBatchSize)) {
      while (next < newRows.length && newRows[next]!.at <= row.at) chunk.push(newRows[next++]!)
      if (!changed.has(row.at)) chunk.push(row)
    }
    yield chunk
  }
  yield newRows.slice(next)
}

/**
 * Streams a snapshot of the items of a map or set within bounds, and then their changes. After a gap in the changes,
 * begins again with a new snapshot. If the store is being restored by then, waits for the end of the restore.
 */
export const follow = <K, V>(
  base: Collection<V>,
  key: KeyOf<K>,
  bounds: ReadBounds<K> | undefined
): Stream.Stream<Followed<K, V>, StoreError, any> =>
  Stream.unwrap(
    Effect.gen(function* () {
      yield* onlyOutside(`${base.name}.follow`, waitInstead)
      const { engine } = yield* storeIn(base.store)
      // An invalid bound throws a `StoreError`. Inside an operation, that becomes a typed failure of the stream.
      const { end, start } = yield* retryWhole(
        base.store,
        base.operation("follow", () => rangeOf(base.items, key, bounds, engine.schemaContext))
      )
      const { untilGap } = new Follower(base, key, { start, end }, engine)
      const afterGap = Effect.logWarning(
        `follow of ${JSON.stringify(base.name)} missed changes, because it was too slow, the collection was imported, or the store started a new epoch. It is reading a new snapshot`
      )
      const restored = engine.outages.retryStream(untilGap, isRestoreNotComplete)
      return Stream.forever(Stream.concat(restored, Stream.fromEffectDrain(afterGap)))
    })
  )
