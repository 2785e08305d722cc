/**
 * Streams the changes of a collection in commit order. Each has the old value, the new value and a version, from which
 * a stream can resume. If the store no longer keeps some commits, the stream emits a `Gap`. Then read the collection
 * again and continue.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../../backend/StoreError.ts"
import { requireKnownOptions } from "../../../backend/input/knownOptions.ts"
import type { Change as StoreChange, CommitId, CommitRecord, KeyChange } from "../../../core/commits/Commit.ts"
import type { Version } from "../../../core/commits/Version.ts"
import { type Key, type KeySpan, prefixEnd, successor } from "../../../core/keys/Key.ts"
import { toCounter, type Value } from "../../../core/values/Value.ts"
import { expiryOf, isExpired } from "../../../core/values/ValueMetadata.ts"
import { scheduleEviction } from "../../expiry/scheduleEviction.ts"
import { startChanges } from "../../../stm/store/startChanges.ts"
import { tryRead } from "../../schema/CollectionValues.ts"
import type { KeyOf } from "../../schema/keys/Key.ts"
import { listenable } from "../../../stm/waiting/listen.ts"
import { storeIn } from "../../../stm/engine/StoreKey.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { retryWhole } from "../../../stm/context/outageRetries.ts"
import type { Collection } from "./Collection.ts"
import { OnPosition } from "./OnPosition.ts"
import { schemaContextOf } from "../../../stm/engine/Engine.ts"

/** A position in a change stream, from which it can resume. Every change has one. */
export interface Position {
  /** The version of the change's commit. */
  readonly version: Version
  /** The position of the change within its commit, from 0. */
  readonly index: number
  /**
   * The id of the change's commit. Another store, or a restored copy, may have given the same version to another
   * commit. With `origin`, the stream notices that and emits a `Gap`.
   */
  readonly origin?: CommitId | undefined
}

/** Options of a collection's `changes`. */
export interface Options {
  /**
   * Starts after this version, or after this change. Default: from now on. To resume later, keep the `version`, `index`
   * and `origin` of the last change that you handled. The `version` alone would skip other changes of the same commit.
   *
   * On a remote store, it takes a round trip to find out what "now" is. `Changes.listen` waits for that.
   */
  readonly from?: Version | Position | undefined
}

interface ChangeBase<out K> {
  /** Identifies the item that changed. Each collection's `changes` says what its keys are. */
  readonly key: K
  /** Version of the commit. */
  readonly version: Version
  /** The position of this change among the changes of its commit, from 0. */
  readonly index: number
  /** Id of the commit. */
  readonly origin: CommitId
  /**
   * Whether this process's store made the commit. In a typed client, that is the server's store, which also makes the
   * commits of its other clients.
   */
  readonly isLocal: boolean
  /**
   * Present if `Migrations.migrate` made the commit. It has only rewritten what was there, so no user has changed it.
   */
  readonly isMigration?: true
  /** The store's time as the writer knew it, in milliseconds since 1970. For information only. */
  readonly atMillis: number
}

/** A key that had no value now has one. */
export interface Added<out K, out V> extends ChangeBase<K> {
  readonly _tag: "Added"
  /** The value after the commit. */
  readonly value: V
}

/** The value of an existing key was replaced. */
export interface Updated<out K, out V> extends ChangeBase<K> {
  readonly _tag: "Updated"
  /** The value after the commit. */
  readonly value: V
  /** The value before the commit. */
  readonly oldValue: V
}

/** An item was removed. */
export interface Deleted<out K, out V> extends ChangeBase<K> {
  readonly _tag: "Deleted"
  /** The value before the commit. */
  readonly oldValue: V
}

/** The item was removed because its TTL has elapsed. */
export interface Evicted<out K, out V> extends ChangeBase<K> {
  readonly _tag: "Evicted"
  /** The value that expired. */
  readonly oldValue: V
}

/**
 * The changes between the two versions are unknown. Read the collection again at `to` or later. The reason is one of:
 * - `trimmed`: the store no longer keeps them.
 * - `overrun`: the stream was too slow, so the store no longer keeps them.
 * - `epoch`: the store may have lost commits, or the position is from another store.
 */
export interface Gap {
  readonly _tag: "Gap"
  /** The version after which changes are missing. */
  readonly from: Version
  /** The version after which the stream continues. */
  readonly to: Version
  /** Why the changes are missing. {@link Gap} explains each reason. */
  readonly reason: "trimmed" | "epoch" | "overrun"
}

/** An entry that this process cannot read. Perhaps a newer version of the application wrote it. */
export interface UnreadableEntry<out K> {
  /** `undefined` if the process cannot read the key either. The error contains it as text. */
  readonly key: K | undefined
  /** Why the entry can't be read. */
  readonly error: StoreError
}

/** This process cannot read the key, the old value or the new value. The stream continues. */
export interface Unreadable<out K> extends Omit<ChangeBase<K>, "key">, UnreadableEntry<K> {
  readonly _tag: "Unreadable"
  /** Whether there is a value now. */
  readonly isPresent: boolean
}

/** What `changes` emits. Distinguish the cases by `_tag`. */
export type Change<K, V> = Added<K, V> | Updated<K, V> | Deleted<K, V> | Evicted<K, V> | Unreadable<K> | Gap

/** The whole content at one version. The changes after it follow. */
export interface Snapshot<out K, out V> {
  readonly _tag: "Snapshot"
  /** The version of the store at which the entries were read. */
  readonly version: Version
  /** In key order. */
  readonly entries: ReadonlyArray<readonly [K, V]>
  /** Entries that are there too, but that this process cannot read. Usually empty. */
  readonly unreadable: ReadonlyArray<UnreadableEntry<K>>
}

/** What `follow` emits. */
export type Followed<K, V> = Snapshot<K, V> | Exclude<Change<K, V>, Gap>

type WithoutCommitInfo<C> = C extends unknown
  ? Omit<C, "index" | "origin" | "isLocal" | "isMigration" | "atMillis">
  : never

/** How an entry at `version` differs from what the stream has last reported for it. It may combine several commits. */
export type Difference<K, V> = WithoutCommitInfo<Added<K, V> | Updated<K, V> | Deleted<K, V> | Unreadable<K>>

/** The keys whose changes are streamed, and how to decode them. */
interface Source<K, V> {
  readonly start: Key
  readonly end: Key
  readonly keyOf: (key: Key, tx: TxView) => K
  readonly valueOf: (tx: TxView, value: Value, key: Key) => V
}

/**
 * Returns a source for values that were read at `version`. A slow consumer may decode them much later. If the store was
 * restored in between, the schema number in a value may by then stand for another Schema. So this source checks the
 * number before it decodes a value.
 */
const withSchemaCheck = <K, V>(base: Collection<any>, source: Source<K, V>, version: Version): Source<K, V> => ({
  ...source,
  valueOf: (tx, value, key) => {
    base.registration.checkSchemaOf(tx, value, key, version)
    return source.valueOf(tx, value, key)
  }
})

/** The change of one key. An expired old value counts as absent. */
const changeOf = <K, V>(
  source: Source<K, V>,
  tx: TxView,
  record: CommitRecord,
  writer: Pick<ChangeBase<K>, "isLocal" | "isMigration">,
  { after, before, key }: KeyChange,
  index: number
): ReadonlyArray<Change<K, V>> => {
  const position = {
    version: record.version,
    index,
    origin: record.id,
    ...writer,
    atMillis: record.atMillis
  }
  const readKey = tryRead(() => source.keyOf(key, tx))
  const read = Result.flatMap(readKey, (readKey) =>
    tryRead(() => readChange(source, tx, record, { after, before, key }, { key: readKey, ...position }))
  )
  if (Result.isSuccess(read)) return read.success
  const isPresent = after !== undefined
  return [{ _tag: "Unreadable", key: Result.getOrUndefined(readKey), ...position, isPresent, error: read.failure }]
}

const readChange = <K, V>(
  source: Source<K, V>,
  tx: TxView,
  record: CommitRecord,
  { after, before, key }: KeyChange,
  base: ChangeBase<K>
): ReadonlyArray<Change<K, V>> => {
  const hadExpired = before !== undefined && isExpired(before.value, record.atMillis)
  const value = after === undefined ? undefined : source.valueOf(tx, after.value, key)
  if (before === undefined || (hadExpired && after !== undefined)) {
    return after === undefined ? [] : [{ _tag: "Added", ...base, value: value as V }]
  }
  const oldValue = source.valueOf(tx, before.value, key)
  if (after !== undefined) return [{ _tag: "Updated", ...base, value: value as V, oldValue }]
  return [{ _tag: hadExpired ? "Evicted" : "Deleted", ...base, oldValue }]
}

/**
 * Whether a saved position was taken from this commit. Without the position's `origin`, only its version and its
 * index can be compared.
 */
const isCommitOf = ({ index, origin, version }: Position, { changes, id, ...record }: CommitRecord): boolean =>
  record.version === version &&
  index < changes.length &&
  (origin === undefined || (origin.client === id.client && origin.sequence === id.sequence))

/**
 * Streams the commits that change keys within `ranges`. `changesOf` turns each commit into elements, at most one for
 * each changed key, and numbers them from 0. When a stream resumes in the middle of a commit, `changesOf` must leave
 * out the elements up to `handledIndex`.
 */
export const commits = <C>(
  base: Collection<any>,
  ranges: ReadonlyArray<KeySpan>,
  options: Options | undefined,
  changesOf: (
    record: CommitRecord,
    handledIndex: number,
    isLocal: boolean
  ) => Effect.Effect<ReadonlyArray<C>, StoreError, any>
): Stream.Stream<C | Gap, StoreError, any> => {
  const started = Effect.gen(function* () {
    const { engine } = yield* storeIn(base.store)
    // The collection is opened, and its partition checked, only at the first change. In the wrong partition no change
    // would ever arrive, so check now.
    if (base.home !== undefined) yield* base.home.checkWhole(engine)
    yield* requireKnownOptions("A stream of changes", options, { from: true })
    const given = options?.from
    // The saved position to resume from. It is cleared when the stream reaches the position's commit.
    let position = typeof given === "object" ? given : undefined
    // A position may be in the middle of a commit. So the stream starts before that commit, and skips what was handled.
    const from = yield* startChanges(
      engine,
      position === undefined ? (given as Version | undefined) : position.version - 1
    )
    // The consumer expects `Evicted` for expired items, but the process that wrote them may have ended. So from now on
    // this process evicts them, too.
    const { expiring } = base
    const clock = yield* Clock.Clock
    if (expiring !== undefined) engine.dueWork.schedule(expiring, engine.nowMillis(clock), clock, "foreignWrite")
    const after = (record: CommitRecord, handledIndex: number) =>
      retryWhole(base.store, changesOf(record, handledIndex, record.id.client === engine.clientId))
    const convert = (change: StoreChange): Effect.Effect<ReadonlyArray<C | Gap>, StoreError, any> => {
      const saved = position
      if (change._tag === "Gap" || change.version > from) position = undefined
      if (change._tag === "Gap") return Effect.succeed([change])
      // A position with a negative index lies before its version. It names no commit, so there is nothing to verify.
      if (saved === undefined || saved.index < 0 || change.version <= from) {
        return change._tag === "Commit" ? after(change, -1) : Effect.succeed([])
      }
      if (change._tag === "Commit" && isCommitOf(saved, change)) return after(change, saved.index)
      // The stream has passed the saved version without meeting the saved commit. So the position comes from another
      // store, or from commits that this store has lost.
      return Effect.succeed([{ _tag: "Gap", from: saved.version, to: change.version, reason: "epoch" }])
    }
    // The caller may have provided `OnPosition`, a callback that learns up to which version the stream has delivered
    // everything. Before a commit is converted, that is the version before it.
    const onPosition = yield* OnPosition
    const step = (change: StoreChange) =>
      onPosition === undefined || change._tag === "Gap" || position !== undefined
        ? convert(change)
        : Effect.flatMap(onPosition(change._tag === "Commit" ? change.version - 1 : change.version), () =>
            convert(change)
          )
    return engine.retryingReads
      .changes({ from, ranges, values: true, progress: onPosition === undefined ? false : undefined })
      .pipe(Stream.mapEffect(step), Stream.flattenIterable)
  })
  return listenable(Stream.unwrap(started))
}

const stream = <K, V>(
  base: Collection<any>,
  source: Source<K, V>,
  options: Options | undefined
): Stream.Stream<Change<K, V>, StoreError, any> => {
  const { end, start } = source
  return commits(base, [...base.maintenanceRanges, { start, end }], options, (record, handledIndex, isLocal) => {
    const writer = { isLocal, ...base.migrationFlagOf(record) }
    const { expiring } = base
    const committed = withSchemaCheck(base, source, record.version)
    const changes = [...record.changes.filter(({ key }) => key >= start && key < end).entries()]
    // This commit may have dropped the collection. If so, `checkedOperation` fails, and that ends the stream.
    return base[base.beginsRevision(record) ? "checkedOperation" : "operation"]("changes", (tx) =>
      base.values
        .convertAll(changes, ([index, change]) => {
          const expiry = change.after === undefined ? undefined : expiryOf(change.after.value)
          if (expiry !== undefined && expiring !== undefined) scheduleEviction(tx, expiring, expiry, "foreignWrite")
          return index <= handledIndex ? [] : changeOf(committed, tx, record, writer, change, index)
        })
        .flat()
    )
  })
}

const entrySourceOf = <K, V>(base: Collection<V>, key: KeyOf<K>): Source<K, V> => {
  const { items } = base
  return {
    start: items,
    end: prefixEnd(items),
    keyOf: (at, tx) => key.decode(at, items.length, schemaContextOf(tx)),
    valueOf: (tx, value, at) => base.values.decode(tx, value, at)
  }
}

/** Changes of the items of a map or set. */
export const entries = <K, V>(
  base: Collection<V>,
  key: KeyOf<K>,
  options: Options | undefined
): Stream.Stream<Change<K, V>, StoreError, any> => stream(base, entrySourceOf(base, key), options)

/** Changes of the items of a collection whose keys have no Schema. */
export const items = <K, V>(
  base: Collection<any>,
  keyOf: (key: Key) => K,
  valueOf: (tx: TxView, value: Value, key: Key) => V,
  options: Options | undefined
): Stream.Stream<Change<K, V>, StoreError, any> => within(base, base.items, keyOf, valueOf, options)

/** Changes of the items whose keys begin with `prefix`. */
export const within = <K, V>(
  base: Collection<V>,
  prefix: Key,
  keyOf: (key: Key) => K,
  valueOf: (tx: TxView, value: Value, key: Key) => V,
  options: Options | undefined
): Stream.Stream<Change<K, V>, StoreError, any> =>
  stream(base, { start: prefix, end: prefixEnd(prefix), keyOf, valueOf }, options)

/** Changes of a single cell. */
export const cell = <A>(
  base: Collection<A>,
  options: Options | undefined
): Stream.Stream<Change<void, A>, StoreError, any> =>
  stream(
    base,
    {
      start: base.items,
      end: successor(base.items),
      keyOf: () => undefined,
      valueOf: (tx, value, key) => base.values.decode(tx, value, key)
    },
    options
  )

/** Changes of a counter's cell. */
export const counter = (
  base: Collection<any>,
  options: Options | undefined
): Stream.Stream<Change<void, number>, StoreError, any> =>
  stream(
    base,
    {
      start: base.items,
      end: successor(base.items),
      keyOf: () => undefined,
      valueOf: (_, value) => toCounter(value) ?? 0
    },
    options
  )
