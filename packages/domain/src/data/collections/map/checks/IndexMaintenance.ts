/**
 * Lists, checks, completes, repairs and drops the stored indexes of a map. `Migrations` (`check`, `layerCheck` and
 * `migrate`), `DMap.storedIndexes` and `DMap.dropUnusedIndexes` call it.
 *
 * A violation is a stored entry that violates an index, such as a duplicate of a unique key. `repair` rebuilds an index
 * whose cells were computed by other code. `of` is the function that gives an entry's index keys.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../../backend/StoreError.ts"
import type { Key } from "../../../../core/keys/Key.ts"
import { mismatchOf } from "../../../schema/registry/Comparison.ts"
import { inSmallSteps } from "../../../../stm/store/StepLimit.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import { onlyOutside } from "../../../../stm/context/onlyOutside.ts"
import { outsideTransactions } from "../../../../stm/context/outsideTransactions.ts"
import type { IndexCells } from "../stored/IndexCells.ts"
import { hashOfCode } from "../stored/indexCode.ts"
import { checkViolations, hasBacklog, maxBuildItems } from "../builds/indexEntries.ts"
import type { Pace, Work } from "../builds/indexPass.ts"
import { findProblems, type IndexProblem, recordedProblems } from "./indexProblems.ts"
import type { Declared } from "../stored/IndexRegistry.ts"
import { findDifferences, markVerified, newVersionError, type Verification, replace } from "./indexVerification.ts"
import type { MapIndexes } from "../indexes/MapIndexes.ts"
import type { StoredIndex } from "../MapTypes.ts"
import { removeStaleCells } from "./staleCells.ts"
import { TotalCounters } from "../stored/TotalCells.ts"

/** The maximum number of cells that one transaction removes when an index is dropped. */
const maxDroppedCells = 1_024

/**
 * The maximum number of a total's notes that one transaction removes, each with its two counters. A note says that a
 * count may have reached 0 (`TotalCells.ts`).
 */
const maxRemovedZeroNotes = 256

/**
 * The maximum number of catch-ups (`indexEntries.ts`) before a process begins to serve. The process can't wait until no
 * entry is pending, because violating entries stay pending.
 */
const maxDrainPasses = 4

/** How often `repair` rebuilds an index before it concludes that `of` gives other keys each time. */
const maxReplacements = 2

/**
 * The maintenance of one map's indexes. Its effects run in transactions of their own, even if the caller is in a
 * transaction.
 */
export class IndexMaintenance {
  readonly indexes: MapIndexes<any, any>

  constructor(indexes: MapIndexes<any, any>) {
    this.indexes = indexes
  }

  private listIn(tx: TxView): ReadonlyArray<StoredIndex> {
    const { declared, registry } = this.indexes
    const used = declared.map((each) => registry.find(tx, each)?.id)
    return registry.list(tx).map(({ id, isTotal, isUnique, name, state, version }) => ({
      id,
      name,
      version,
      isUnique,
      isTotal: isTotal === true,
      state,
      isUsed: used.includes(id),
      ...(state === "building" && { indexed: registry.progressOf(tx, { id, name })?.count ?? 0 })
    }))
  }

  /** Lists the indexes that the store has. Only reads. */
  get list(): Effect.Effect<ReadonlyArray<StoredIndex>, StoreError, any> {
    return outsideTransactions(this.indexes.operation((tx) => this.listIn(tx)))
  }

  /**
   * Drops the stored indexes that this process does not use, or only the index with this `id`. Returns the dropped
   * indexes.
   */
  dropUnused(id: number | undefined): Effect.Effect<ReadonlyArray<StoredIndex>, StoreError, any> {
    return this.drop((_, each) => id === undefined || each === id)
  }

  /**
   * Drops the indexes that were built by processes without this process's migrations. After `migrate`, such processes
   * can't read any value, so their indexes are of no use. Also removes what is left of the indexes that `repair` has
   * replaced.
   */
  get dropMigrated(): Effect.Effect<unknown, StoreError, any> {
    const { registry } = this.indexes
    return this.drop((tx, id) => registry.stateOf(tx, id) === "dropping" || registry.isBeforeMigration(tx, id))
  }

  /**
   * For `migrate`: removes all empty counters whose notes are due, also of totals that this process does not declare.
   * The background cleanup can't be relied on for that, because a short-lived process ends after a few of its steps.
   * The keys of these counters may be personal data.
   */
  get removeEmptyCounters(): Work<void> {
    const { base, registry } = this.indexes
    const step = inSmallSteps(maxRemovedZeroNotes, (limit) =>
      this.indexes.operation((tx) => {
        const totals = registry.list(tx).filter(({ isTotal }) => isTotal === true)
        return totals.some((total) => new TotalCounters(base, total).removeEmpty(tx, limit) <= tx.nowMillis())
      })
    )
    return Effect.gen(function* () {
      while (yield* step) yield* Effect.yieldNow
    })
  }

  private drop(
    isSelected: (tx: TxView, id: number) => boolean
  ): Effect.Effect<ReadonlyArray<StoredIndex>, StoreError, any> {
    const indexes = this.indexes
    return Effect.gen({ self: this }, function* () {
      const unused = yield* indexes.operation((tx) => {
        const found = this.listIn(tx).filter((each) => !each.isUsed && isSelected(tx, each.id))
        for (const each of found) indexes.registry.setState(tx, each.id, "dropping")
        return found
      })
      for (const each of unused) {
        const step = inSmallSteps(maxDroppedCells, (limit) =>
          indexes.operation((tx) => indexes.registry.dropStep(tx, each.id, limit))
        )
        while (!(yield* step)) yield* Effect.yieldNow
      }
      return unused
    }).pipe((self) => Effect.andThen(onlyOutside("Dropping an index"), outsideTransactions(self)))
  }

  /** Deletes the `dup` cells of the entries that are no longer duplicates. */
  private pruneViolations(index: IndexCells<any, any>): Work<void> {
    return Effect.gen({ self: this }, function* () {
      let after: Key | undefined
      const step = inSmallSteps(maxBuildItems, (limit) =>
        this.indexes.operation((tx) => checkViolations(index, tx, after, limit, true).next)
      )
      do after = yield* step
      while (after !== undefined)
    })
  }

  /** Compares the declared indexes with the store. Only reads. */
  problems<E, R>(verification: Verification<E, R>): Effect.Effect<ReadonlyArray<IndexProblem>, StoreError | E, any> {
    return outsideTransactions(findProblems(this.indexes.forMigrationCheck(), verification))
  }

  /** The problems that `untilReady` has found, and that must keep a release from starting. */
  get recordedProblems(): Work<ReadonlyArray<IndexProblem>> {
    return outsideTransactions(recordedProblems(this.indexes))
  }

  /** The definition of each declared index, with the fingerprint of its functions. */
  get declarations(): ReadonlyArray<unknown> {
    return this.indexes.declared.map(({ definition, options }) => [definition, hashOfCode([options.of, options.sum])])
  }

  /**
   * For `layerCheck`. Opens the map, and waits until no request would have to wait for an index. Returns whether the
   * map declares any index or total.
   */
  get untilReady(): Work<boolean> {
    const indexes = this.indexes
    if (indexes.declared.length === 0) return Effect.succeed(false)
    const open = indexes.base.operation("open", () => {})
    return open.pipe(Effect.andThen(indexes.ignoreDenied(indexes.untilWritable(indexes.declared))), Effect.as(true))
  }

  /**
   * For `migrate` with `ahead`: builds the indexes before their release is deployed. Until the deploy, the running
   * release may write entries that violate them. So the new indexes get `mayHaveViolations`, and `layerCheck` then
   * refuses to start the release if it finds a violation.
   */
  get buildAhead(): Work<void> {
    const indexes = this.indexes
    return Effect.gen({ self: this }, function* () {
      const readyBefore = (yield* this.list).filter(({ state }) => state === "ready").map(({ id }) => id)
      yield* this.untilReady
      yield* indexes.operation((tx) => {
        for (const { id, isUsed } of this.listIn(tx))
          if (isUsed && !readyBefore.includes(id)) indexes.registry.amend(tx, id, { mayHaveViolations: true })
      })
    })
  }

  /**
   * For a `layerCheck` that has passed. The release now serves, so a violation that appears later must not keep its
   * processes from restarting. Clears `mayHaveViolations`, and indexes the pending entries.
   */
  get accept(): Work<unknown> {
    const indexes = this.indexes
    if (indexes.declared.length === 0) return Effect.void
    const clearMayHaveViolations = indexes.operation((tx) => {
      for (const { id, isUsed } of this.listIn(tx))
        if (isUsed) indexes.registry.amend(tx, id, { mayHaveViolations: undefined })
    })
    return indexes.ignoreDenied(Effect.andThen(clearMayHaveViolations, this.drainPending))
  }

  /**
   * Indexes the pending entries before the process serves. The previous release, which still runs, has changed these
   * entries during the checks, and changes more during each pass. The first request would otherwise have to index them
   * all.
   */
  private get drainPending(): Work<void> {
    const indexes = this.indexes
    const hasAnyBacklog = indexes.operation((tx) =>
      indexes.declared
        .flatMap(({ definition }) => indexes.usedIn(tx, definition.name) ?? [])
        .some((index) => hasBacklog(index, tx))
    )
    return Effect.gen(function* () {
      for (let pass = 0; pass < maxDrainPasses && (yield* hasAnyBacklog); pass++)
        yield* indexes.untilComplete(indexes.declared)
    })
  }

  /**
   * For `migrate`, before it rewrites values. Builds the declared indexes, and indexes what other processes have
   * changed.
   *
   * In the indexes of the previous release, `migrate` does not mark the rewritten entries as pending, because that
   * would double its cost. Usually that is right: either that release can't read the new values, or its `migrationBack`
   * gives them the same index keys as before. In case it gives other keys, this sets `isOnTrial` on those indexes. A
   * process that starts later then verifies them.
   */
  get prepare(): Effect.Effect<void, StoreError, any> {
    const { buildAll, registry } = this.indexes
    const putOldIndexesOnTrial = this.indexes.operation((tx) => {
      for (const { id, isUsed } of this.listIn(tx))
        if (!isUsed && registry.isBeforeMigration(tx, id)) registry.amend(tx, id, { isOnTrial: true })
    })
    return outsideTransactions(Effect.andThen(buildAll, putOldIndexesOnTrial))
  }

  /**
   * For `migrate`, when no old value is left. Verifies the declared indexes, and rebuilds those that differ. Removes
   * stale cells, and the `dup` cells of entries that were corrected.
   */
  repair<E, R>(verification: Verification<E, R>): Effect.Effect<void, StoreError | E, any> {
    const indexes = this.indexes
    return Effect.gen({ self: this }, function* () {
      // A new generation is verified, too. An interrupted call with other code may have built a part of it.
      for (let [open, replaced] = [indexes.declared, 0]; open.length > 0; replaced++) {
        yield* indexes.buildAll
        const used = yield* indexes.operation((tx) =>
          open.map(({ definition }) => indexes.usedIn(tx, definition.name)!)
        )
        const toVerify = yield* indexes.operation((tx) =>
          used.filter(
            ({ id, mismatch }, i) => mismatch !== undefined || indexes.registry.needsVerification(tx, id, open[i]!)
          )
        )
        const found = yield* findDifferences(indexes, toVerify, verification)
        const rebuilt: Array<Declared<any, any>> = []
        for (const [i, index] of used.entries()) {
          const [declared, missing] = [open[i]!, toVerify.includes(index) ? found.get(index) : []]
          if (index.mismatch === undefined && missing?.[0] === undefined) {
            if (missing !== undefined) yield* this.markVerifiedAndClean(index, declared, verification)
            continue
          }
          if (replaced === maxReplacements) return yield* unstableKeysError(index)
          const refusal = yield* indexes.operation((tx) => newVersionError(tx, indexes, index, declared))
          if (refusal !== undefined) return yield* refusal
          yield* Effect.logWarning(`The ${index.label} was built by another \`of\` or migration. It is being rebuilt`)
          yield* replace(indexes, declared, index, missing ?? [])
          rebuilt.push(declared)
        }
        open = rebuilt
      }
    }).pipe(outsideTransactions)
  }

  /** Records that an index matches this code, and removes what it no longer needs. */
  private markVerifiedAndClean(
    index: IndexCells<any, any>,
    declared: Declared<any, any>,
    { pace }: { readonly pace: Pace }
  ): Work<void> {
    const indexes = this.indexes
    return Effect.gen({ self: this }, function* () {
      yield* markVerified(indexes, index, declared, true)
      yield* indexes.indexPending(index)
      if (index.kind === "index") yield* removeStaleCells(indexes, index, pace)
      yield* this.pruneViolations(index)
    })
  }
}

const unstableKeysError = ({ base, label }: IndexCells<any, any>): StoreError =>
  mismatchOf(
    base.name,
    `The ${label} was rebuilt, and lacks entries again. Reads of it may miss them. ` +
      "Its `of` must always return the same keys for an entry. Correct it, or stop the processes that have another one, and run Migrations.migrate again"
  )
