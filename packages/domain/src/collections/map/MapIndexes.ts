/**
 * Keeps the indexes of a `DMap` up to date. Each change of an entry changes its index cells in the same transaction.
 *
 * Processes of different releases may declare different indexes. So every writer reads the list of generations
 * (`IndexRecords.ts`), and updates the generations that it uses. For all others it can't compute the index keys. It
 * only leaves a *note* that the entry has changed, and the next reader of that generation indexes the entry.
 *
 * A total counts as an index here. Only its cells are different (`TotalCells.ts`).
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Semaphore from "effect/Semaphore"
import { isDenial, isTooLarge } from "../../backend/errors.ts"
import { wholeOption } from "../../backend/input/numbers.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { cellKindsOf, cellPrefix, type Generation } from "../../core/commits/Generations.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import * as Shape from "../../core/values/Shape.ts"
import type { Value } from "../../core/values/Value.ts"
import type { KeyOf } from "../../schema/Key.ts"
import { sortable } from "../../schema/keyOrder.ts"
import { inSmallSteps } from "../../store/StepLimit.ts"
import type { FirstReads } from "../../transaction/kernel/OperationSpec.ts"
import type { TxView } from "../../transaction/kernel/TxView.ts"
import * as Operation from "../../transaction/run/Operation.ts"
import { outsideTransactions } from "../../transaction/run/outsideTransactions.ts"
import { attemptOf } from "../../transaction/run/runTransaction.ts"
import { type ChangedBy, type Collection, isExpiredNow, presenceMarker, outdatedIndex } from "../base/Collection.ts"
import { buildThenRestart } from "./buildThenRestart.ts"
import { holdersOf, type IndexCells } from "./IndexCells.ts"
import * as Entries from "./indexEntries.ts"
import { type Declared, IndexRecords } from "./IndexRecords.ts"
import { codeOf, verifyIfNewCode } from "./indexVerification.ts"
import type { Keyed } from "./MapTypes.ts"
import { openCells, TotalCounters } from "./TotalCells.ts"

/**
 * The text of `of` does not show the functions that it calls. So each process checks so many entries at each end of the
 * map, to see whether its own `of` gives the stored index keys.
 */
const sampleItems = 16

/** A build logs its progress each time it has indexed so many more entries. */
const entriesPerReport = 50_000

/** The indexes and totals in the options of a map. */
export interface Declarations<K, V> {
  readonly indexes?: Readonly<Record<string, Keyed<K, V>>> | undefined
  readonly totals?: Readonly<Record<string, Keyed<K, V>>> | undefined
}

/** What this process uses in one store. */
interface InStore<K, V> {
  readonly indexes: Map<string, IndexCells<K, V>>
  /** Lets one fiber build at a time. Several fibers would index the same entries, and conflict. */
  readonly builder: Semaphore.Semaphore
}

/** The indexes of a map. This process may declare none of them. */
export class MapIndexes<K, V> {
  readonly base: Collection<V>
  readonly key: KeyOf<K>
  readonly records: IndexRecords
  readonly declared: ReadonlyArray<Declared<K, V>>
  /** The names of the declared totals. */
  readonly #totals: ReadonlyArray<string>
  readonly #byStore = new WeakMap<object, InStore<K, V>>()

  constructor(base: Collection<V>, key: KeyOf<K>, { indexes = {}, totals = {} }: Declarations<K, V> = {}) {
    this.base = base
    this.key = key
    this.records = new IndexRecords(base)
    const declare = (
      name: string,
      options: Keyed<K, V>,
      kind: Pick<Generation, "isTotal" | "isUnique">
    ): Declared<K, V> => ({
      options,
      code: codeOf([
        ...(options.fields ? [] : [options.of]),
        ...(options.sum ? [options.sum] : []),
        ...base.registration.migrations.map(({ up }) => up)
      ]),
      definition: {
        name,
        version: wholeOption(
          `The version of ${kind.isTotal ? "total" : "index"} ${JSON.stringify(name)}`,
          options.version ?? 1
        ),
        ...kind,
        fields: options.fields,
        key: Shape.of(sortable(options.key))
      }
    })
    this.declared = [
      ...Object.entries(indexes).map(([name, options]) =>
        declare(name, options, { isUnique: options.unique === true })
      ),
      ...Object.entries(totals).map(([name, options]) => declare(name, options, { isUnique: false, isTotal: true }))
    ]
    this.#totals = Object.keys(totals)
    for (const name of this.#totals) {
      const total = `The total ${JSON.stringify(name)} of map ${JSON.stringify(base.name)}`
      if (Object.hasOwn(indexes, name)) throw new RangeError(`${total} has the name of an index. Rename one of them`)
      if (base.timeToLiveMillis !== Infinity)
        throw new RangeError(`${total} can't count entries that expire. Remove the total, or the map's timeToLive`)
    }
    if (this.declared.length === 0) base.registration.usuallyAbsent = this.records.listKey
  }

  /**
   * Verifies and completes all indexes, or one total, outside the caller's transaction. That transaction then restarts, to
   * see them. The build of a total fails if a sum overflows. That must not stop other reads, so each total is on its own.
   */
  catchUp(total?: string): Effect.Effect<void, StoreError, any> {
    const wanted = this.declared.filter(({ definition: { isTotal, name } }) => (isTotal ? name : undefined) === total)
    const complete = outsideTransactions(this.#complete(wanted, true))
    const reason = `an index of ${JSON.stringify(this.base.name)} was not complete`
    return Effect.withFiber((fiber) => {
      const attempt = attemptOf(fiber)
      return attempt === undefined ? complete : buildThenRestart(attempt, complete, reason)
    })
  }

  /** Makes an operation that reads an index or a total. If it throws `outdatedIndex`, it runs again after a catch-up. */
  reading<A>(
    name: string,
    label: string,
    run: (tx: TxView) => A,
    firstReads?: FirstReads
  ): Effect.Effect<A, StoreError, any> {
    const { base } = this
    if (!this.#totals.includes(name)) return base.operation(label, run, base.opening, firstReads)
    const again = () => Effect.andThen(this.catchUp(name), this.reading(name, label, run))
    return Effect.catchIf(
      Operation.make(base.store, label, run, base.opening, firstReads),
      (error) => error === outdatedIndex,
      again
    )
  }

  #inStore(store: object): InStore<K, V> {
    const known = this.#byStore.get(store) ?? { indexes: new Map(), builder: Semaphore.makeUnsafe(1) }
    this.#byStore.set(store, known)
    return known
  }

  /** Returns the generation that this process uses for an index, if it has found or added that generation already. */
  usedIn(tx: TxView, name: string): IndexCells<K, V> | undefined {
    return this.#byStore.get(tx.store)?.indexes.get(name)
  }

  /** Returns a complete index. Throws `outdatedIndex` if it must be built first, or `StoreError` (`SchemaMismatch`). */
  ready(tx: TxView, name: string): IndexCells<K, V> {
    const index = this.usedIn(tx, name)
    // The index may still be building, or may have been dropped. The attempt's snapshot may also be from before the end
    // of the build.
    if (index === undefined || this.records.stateOf(tx, index.id) !== "ready") throw outdatedIndex
    if (index.mismatch !== undefined) throw index.mismatch
    if (!index.isVerified) throw outdatedIndex
    return index
  }

  /**
   * Makes an operation that checks the map's Schema first, but does not open its indexes. Opening the indexes consists
   * of such operations.
   */
  operation<A>(run: (tx: TxView) => A): Effect.Effect<A, StoreError, any> {
    return Operation.make(this.base.store, "index", run, this.base.registration)
  }

  // Writes -----------------------------------------------------------------------------------------------------------

  /**
   * Updates all indexes for the change of one entry. `by` is set if the change is not an operation of the user:
   * - An import only leaves notes for the next reader. An export may contain duplicates in a unique index, which an
   *   update would refuse.
   * - `migrate` doesn't change a value as this process reads it, so the indexes that this process uses stay as they
   *   are. It only leaves notes for the others.
   */
  update(tx: TxView, cellKey: Key, before: Value | undefined, after: Value | undefined, by?: ChangedBy): void {
    const generations = this.#listToWrite(tx)
    if (after !== undefined && by === undefined) {
      for (const { definition } of this.declared) if (definition.isUnique) this.ready(tx, definition.name)
    }
    if (generations.length === 0) return
    if (before !== undefined && after !== undefined && isExpiredNow(tx, before)) {
      // The old value has expired, so another entry may have taken its unique keys since. The change counts as a
      // removal and an insertion, so that all keys of the new value are checked.
      this.update(tx, cellKey, before, undefined)
      return this.update(tx, cellKey, undefined, after, by)
    }
    for (const generation of generations) {
      if (generation.state === "dropping") continue
      const index = by === "import" ? undefined : this.usedIn(tx, generation.name)
      const isUsed = index?.id === generation.id && index.mismatch === undefined
      if (isUsed && by === "migrate") continue
      if (isUsed && index.isVerified) {
        index.update(tx, cellKey, before, after, (ranges) => {
          tx.prefetch([], [Entries.firstNotes(index), ...ranges])
          this.#catchUpExcept(tx, index, cellKey)
        })
      } else this.#noteChange(tx, generation, cellKey, after === undefined)
    }
  }

  #listToWrite(tx: TxView): ReadonlyArray<Generation> {
    return this.declared.length === 0 ? this.records.listToWrite(tx) : this.records.list(tx)
  }

  /** Returns the keys of the shares that entries have in some totals. */
  #sharesOf(totals: ReadonlyArray<Pick<Generation, "id" | "name">>, cellKeys: ReadonlyArray<Key>): ReadonlyArray<Key> {
    const { items, meta } = this.base
    return totals.flatMap((total) => {
      const shares = cellPrefix(meta, "totalShare", total)
      return cellKeys.map((cellKey) => shares + cellKey.slice(items.length))
    })
  }

  /** Returns the keys that a change of entries reads: the entries, the list of generations, and the entries' shares. */
  #keysToWrite(tx: TxView, cellKeys: ReadonlyArray<Key>): ReadonlyArray<Key> {
    if (this.declared.length === 0) return cellKeys
    const totals = this.#totals.flatMap((name) => this.usedIn(tx, name) ?? [])
    return [...cellKeys, this.records.listKey, ...this.#sharesOf(totals, cellKeys)]
  }

  /** Fetches the shares of entries that are about to be removed. Each would otherwise cost a round trip. */
  prefetchRemovals(tx: TxView, cellKeys: ReadonlyArray<Key>): void {
    if (cellKeys.length === 0) return
    const totals = this.#listToWrite(tx).filter(({ isTotal, state }) => isTotal === true && state !== "dropping")
    if (totals.length > 0) tx.prefetch(this.#sharesOf(totals, cellKeys), [])
  }

  /** Whether the map has no index at all, neither in this process nor in the store. */
  areNone(tx: TxView): boolean {
    return this.declared.length === 0 && this.records.listToWrite(tx).length === 0
  }

  /**
   * Reads an entry that is about to change. Fetches the list of generations and the entry's shares in the same round
   * trip, because the write will need them.
   */
  readToWrite(tx: TxView, cellKey: Key): Value | undefined {
    if (this.declared.length > 0) tx.prefetch(this.#keysToWrite(tx, [cellKey]), [])
    return tx.get(cellKey)
  }

  /**
   * Fetches in one round trip all that writing these values will read: the old values, their shares, the list of
   * generations, and the holders of their unique keys.
   */
  prefetch(tx: TxView, writes: ReadonlyArray<readonly [Key, Value]>): void {
    const ranges = this.declared.flatMap(({ definition: { isUnique, name } }) => {
      const index = isUnique ? this.usedIn(tx, name) : undefined
      if (index === undefined) return []
      const found = writes.map(([cellKey, value]) => index.cellsOf(tx, cellKey, value))
      const cells = found.flatMap((each) => (Result.isSuccess(each) ? [...each.success] : []))
      return [Entries.firstNotes(index), ...cells.map(holdersOf)]
    })
    const keys = writes.map(([cellKey]) => cellKey)
    tx.prefetch(this.#keysToWrite(tx, keys), ranges)
  }

  /**
   * Indexes the entries that other processes have changed, so that a check of unique keys sees them. Throws if this
   * process can't index one of them, because that entry might have the same unique key. The entry `replaced` is exempt,
   * since it is being overwritten.
   */
  #catchUpExcept(tx: TxView, index: IndexCells<K, V>, replaced: Key): void {
    Entries.catchUp(index, tx, Entries.maxIndexWrites, (entry) => {
      if (entry.entrySuffix !== index.suffixOf(replaced)) throw Entries.mayBelongTo(index, entry)
    })
  }

  #noteChange(tx: TxView, generation: Generation, cellKey: Key, isRemoved: boolean): void {
    const { items, meta } = this.base
    const entrySuffix = cellKey.slice(items.length)
    const note = cellPrefix(meta, "todo", generation) + entrySuffix
    if (isRemoved && generation.isTotal === true) new TotalCounters(meta, generation).setShare(tx, entrySuffix, "")
    // A removed entry needs no note, because readers of an index skip cells whose entry is gone. An earlier note is
    // deleted here. If no process uses the generation any more, that note would otherwise stay for ever.
    if (isRemoved) return tx.delete(note, presenceMarker)
    tx.set(note, presenceMarker)
    const { isUnique, name } = generation
    if (!isUnique || this.declared.some(({ definition }) => definition.name === name)) return
    Entries.warnOnce(
      tx,
      this,
      name,
      () =>
        `Map ${JSON.stringify(this.base.name)} has the unique index ${JSON.stringify(name)}, which this process does not declare. Its writes are not checked, and may add duplicates. Declare the index, or drop it if no process uses it`
    )
  }

  /** Removes all index cells, in one step. */
  clear(tx: TxView): void {
    for (const generation of this.records.list(tx)) {
      for (const kind of cellKindsOf(generation)) {
        const start = cellPrefix(this.base.meta, kind, generation)
        tx.deleteRange(start, prefixEnd(start))
      }
    }
  }

  // Builds -----------------------------------------------------------------------------------------------------------

  /**
   * Returns the stored generation that fits a declared index, if there is one. Compares a sample of its cells with this
   * process's `of`, and sets `mismatch` if they differ. Only reads.
   */
  find({ code, definition, options }: Declared<K, V>): Effect.Effect<IndexCells<K, V> | undefined, StoreError, any> {
    const find = (limit: number) =>
      this.operation((tx) => {
        const generation = this.records.find(tx, definition)
        if (generation === undefined) return undefined
        const index = openCells(this.base, this.key, generation, options)
        index.isVerified = this.records.isVerifiedFor(tx, generation.id, code)
        if (generation.state !== "ready") return index
        const witnesses = this.records.definitionOf(tx, generation.id)!.mends?.witnesses.slice(0, limit) ?? []
        index.mismatch = Entries.compareWitnesses(index, tx, witnesses) ?? Entries.compareSample(index, tx, limit)
        return index
      })
    return Effect.catchIf(inSmallSteps(sampleItems, find), isTooLarge, () => find(0))
  }

  /** Finds or adds the generation of an index, and uses it from now on. */
  #choose(
    declared: Declared<K, V>,
    indexes: InStore<K, V>["indexes"]
  ): Effect.Effect<IndexCells<K, V>, StoreError, any> {
    const { code, definition } = declared
    const add = this.operation((tx) => this.records.find(tx, definition) ?? this.records.add(tx, definition, code))
    return Effect.flatMap(this.find(declared), (index) => {
      if (index === undefined) return Effect.andThen(add, this.#choose(declared, indexes))
      indexes.set(definition.name, index)
      return Effect.succeed(index)
    })
  }

  /**
   * Runs before the first operation on a store. It takes one step of each verification and build, which completes the index of a small
   * map. A user who may only read can't add an index, but can use the map and its other indexes. So can a process that
   * `migrate` has fenced off.
   */
  readonly open: Effect.Effect<void, StoreError, any> = Effect.gen({ self: this }, function* () {
    const store = yield* this.operation((tx) => tx.store)
    const { indexes } = this.#inStore(store)
    const mayNotWrite = (error: StoreError) =>
      isDenial(error) || error === this.base.registration.fenceIn(store).refusal
    for (const declared of this.declared) {
      const begin = Effect.flatMap(this.#choose(declared, indexes), (index) =>
        Effect.andThen(verifyIfNewCode(this, declared, index, 1), this.#buildStep(index))
      )
      // If the stored entries overflow a sum, the map must still open, so that the user can correct them.
      const isOverflow = ({ reason }: StoreError) =>
        declared.definition.isTotal === true && reason._tag === "InvalidInput"
      yield* Effect.catchIf(
        begin,
        (error) => mayNotWrite(error) || isOverflow(error),
        () => Effect.void
      )
    }
  })

  /**
   * Makes the effect for one step of a build. The step returns how many entries are indexed so far, or `undefined` if
   * the build has ended.
   */
  #buildStep(index: IndexCells<K, V>): Effect.Effect<number | undefined, StoreError, any> {
    return inSmallSteps(Entries.maxBuildItems, (limit) =>
      this.operation((tx) => {
        if (this.records.stateOf(tx, index.id) !== "building") return undefined
        // The generation now gets cells from two versions of the code, so it may fit neither.
        if (!index.isVerified) this.records.setVerified(tx, index.id, undefined)
        const { count, isComplete } = Entries.buildStep(index, tx, limit)
        if (!isComplete) return count
        this.records.setState(tx, index.id, "ready")
        return undefined
      })
    )
  }

  /**
   * Indexes all entries, and then those that other processes have changed meanwhile, in short transactions. The
   * progress is in the store. So several processes may build at once, and another process can finish the build of one
   * that has died.
   */
  build(index: IndexCells<K, V>): Effect.Effect<void, StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const step = this.#buildStep(index)
      let reported = 0
      for (let count = yield* step; count !== undefined; count = yield* step) {
        yield* Effect.yieldNow
        if (count < reported + entriesPerReport) continue
        reported = count
        const size = yield* this.operation((tx) => tx.counter(this.base.sizeKey))
        yield* Effect.logInfo(`Building the ${index.label}: ${count} of about ${size} entries`)
      }
      // With another `of`, this process would spoil the index for the others.
      if (!index.isVerified) return
      let after: Key | undefined
      const catchUp = inSmallSteps(Entries.maxBuildItems, (limit) =>
        this.operation((tx) =>
          this.records.stateOf(tx, index.id) === "ready" ? Entries.catchUpStep(index, tx, after, limit) : undefined
        )
      )
      do after = yield* catchUp
      while (after !== undefined)
    })
  }

  /** Builds all declared indexes, and brings them up to date. It must not run in a transaction. */
  get complete(): Effect.Effect<void, StoreError, any> {
    return this.#complete(this.declared, false)
  }

  /** `migrate` passes `false` for `verifies`, because it has a verification of its own, which can be resumed. */
  #complete(wanted: ReadonlyArray<Declared<K, V>>, verifies: boolean): Effect.Effect<void, StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const { builder, indexes } = yield* this.operation((tx) => this.#inStore(tx.store))
      for (const declared of wanted) {
        const inUse = this.operation((tx) => {
          const index = indexes.get(declared.definition.name)
          const state = index && this.records.stateOf(tx, index.id)
          return state === "building" || state === "ready" ? index : undefined
        })
        const build = Effect.gen({ self: this }, function* () {
          const index = (yield* inUse) ?? (yield* this.#choose(declared, indexes))
          if (verifies) yield* verifyIfNewCode(this, declared, index, Infinity)
          if (index.mismatch === undefined) yield* this.build(index)
        })
        yield* builder.withPermit(build)
      }
    })
  }
}
