/**
 * A step of `Migrations.migrate`: retires the schemas that no value needs, such as that of a release with a typo. A new
 * release must be compatible with every schema in the store, except the *retired* ones.
 *
 * A value does not need its schema if this process's Schema can read all of it, for example because the value lacks the
 * misspelt field. Such a value is only *renumbered*: it gets the number of this process's schema. If any value needs a
 * schema, all values of that schema stay as they are. A value that lacks a field with a default is stored with it, so that
 * a later release may change the default (`recordedDefaults.ts`).
 *
 * No process is fenced off. Instead, the schemas are marked as `retiring`, and the collection gets a new revision. That
 * makes all processes open the collection again. If one of them still writes under a marked schema, its write takes
 * that schema off the list. A schema is retired if a last scan finds no value of it, and it is still `retiring`.
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Collection } from "../../data/collections/base/Collection.ts"
import type { Key } from "../../core/keys/Key.ts"
import * as ShapeOrder from "../../core/values/ShapeOrder.ts"
import type { Retirable } from "../../data/schema/registry/Comparison.ts"
import { raiseRevision } from "../../data/schema/registry/revision.ts"
import { scan } from "../../stm/store/scan.ts"
import { inSmallSteps } from "../../stm/store/StepLimit.ts"
import { thenPause } from "../../stm/store/thenPause.ts"
import type { StoreShape } from "../../stm/engine/StoreKey.ts"
import type { Opening } from "../../stm/kernel/OperationSpec.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import * as Operation from "../../stm/operations/Operation.ts"
import { retryWhole } from "../../stm/context/outageRetries.ts"
import { examineAll, pagesOf, rewriteChosen, spansOf } from "./storedValues.ts"

type Work<A> = Effect.Effect<A, StoreError, any>

const isFullyReadable = (result: Result.Result<unknown, StoreError>): boolean =>
  Result.isSuccess(result) && result.success === undefined

/** Runs this step for one call of `migrate`. */
export class Retirement {
  private readonly base: Collection<any>
  private readonly opening: Opening<any>
  private readonly valuesPerStep: number
  private readonly storesDefaults: boolean
  /**
   * The schemas that no value has needed so far, by their *tags*: the numbers by which stored values name their schema
   * (`ValueLocations`).
   */
  private readonly unneeded = new Map<number, Retirable>()
  private renumbered = 0

  constructor(base: Collection<any>, valuesPerStep: number, storesDefaults: boolean) {
    this.storesDefaults = storesDefaults
    this.base = base
    this.opening = base.registration.openingTo("retire")
    this.valuesPerStep = valuesPerStep
  }

  /** Returns how many values were renumbered. */
  get run(): Work<number> {
    const { registration, store } = this.base
    return Effect.gen({ self: this }, function* () {
      yield* this.withoutOpening((tx) => {
        this.clearReadThrough(tx)
        registration.forgetLaterDefaults(tx)
      })
      for (const each of yield* this.withoutOpening((tx) => registration.retirable(tx, this.storesDefaults)))
        this.unneeded.set(registration.locations.tagOf(each.schema), each)
      if (this.unneeded.size === 0) return 0
      yield* this.opening.open
      const forEachPage = (step: (items: ReadonlyArray<Item>) => Work<void>) =>
        retryWhole(store, Stream.runForEach(this.candidates, step))
      yield* forEachPage((items) => this.findNeededSchemas(items))
      if (this.unneeded.size === 0) return 0
      const revision = yield* this.withoutOpening((tx) => this.markAsRetiring(tx))
      yield* forEachPage((items) => this.renumber(items.map(({ key }) => key)))
      yield* this.keepSchemasInUse
      yield* this.withoutOpening((tx) => this.retire(tx, revision))
      return this.renumbered
    })
  }

  private withoutOpening<A>(run: (tx: TxView) => A): Work<A> {
    return Operation.make(this.base.store, `${this.base.name}.migrate`, run)
  }

  /**
   * The history records when a later release has read the values of this process's Schema through a migration
   * (`readThrough`). This method removes these records. Otherwise, after a rollback to this Schema, they would reject a
   * next release that makes the new field optional and so needs no migration.
   *
   * A record stays if the old values also match the later Schema as they are. It is then the only sign that they need
   * the migration.
   */
  private clearReadThrough(tx: TxView): void {
    const { registration } = this.base
    const { history } = registration.readStored(tx)
    const own = registration.description.value
    if (own === undefined || registration.isAdopted) return
    const readThrough = history.readThrough.filter(
      ({ from, to }) => !ShapeOrder.isSame(from, own) || ShapeOrder.isCompatible(from, to)
    )
    if (readThrough.length < history.readThrough.length) registration.writeHistory(tx, { ...history, readThrough })
  }

  private tagIn(item: Item): number {
    return this.base.registration.locations.tagIn(item)
  }

  /** The values of the schemas that may still be retired. */
  private get candidates(): Stream.Stream<ReadonlyArray<Item>, StoreError, any> {
    return pagesOf(this.base).pipe(
      Stream.takeWhile(() => this.unneeded.size > 0),
      Stream.map((items) => items.filter((item) => this.unneeded.has(this.tagIn(item)))),
      Stream.filter((items) => items.length > 0)
    )
  }

  /** Returns those of the items that can be renumbered, because this process's Schema reads all of their value. */
  private renumberable(tx: TxView, items: ReadonlyArray<Item>): ReadonlyArray<Item> {
    if (this.base.registration.fenceIn(tx.store).refusal !== undefined) return []
    const readableItems = items.filter((item) => {
      const found = this.unneeded.get(this.tagIn(item))
      return found?.reading !== undefined || found?.lacksDefaults === true
    })
    const results = examineAll(this.base, tx, readableItems)
    return readableItems.filter((_, i) => isFullyReadable(results[i]!))
  }

  /** The first pass, which writes nothing. Takes a schema out of `unneeded` if one of these values needs it. */
  private findNeededSchemas(items: ReadonlyArray<Item>): Work<void> {
    const found = this.base.operation("migrate", (tx) => new Set(this.renumberable(tx, items)), this.opening)
    return Effect.map(found, (renumberable) => {
      for (const tag of items.filter((item) => !renumberable.has(item)).map((item) => this.tagIn(item))) {
        // A value needs a schema with which this release is incompatible. So this release can't use the collection at
        // all, and must not retire any schema.
        if (this.unneeded.get(tag)?.isBlocking === true) this.unneeded.clear()
        this.unneeded.delete(tag)
      }
    })
  }

  private get unneededNumbers(): ReadonlyArray<number> {
    return Array.from(this.unneeded.values(), ({ schema }) => schema.number)
  }

  /**
   * Marks the unneeded schemas as `retiring`, and returns the new revision. Schemas that another call of `migrate` has
   * marked stay as they are, so that both calls can finish.
   */
  private markAsRetiring(tx: TxView): number {
    const { name, registration } = this.base
    const { history } = registration.readStored(tx)
    const revision = raiseRevision(tx, name)
    const added = this.unneededNumbers
      .filter((number) => !history.retiring.some((each) => each.number === number))
      .map((number) => ({ number, revision }))
    registration.writeHistory(tx, { ...history, retiring: [...history.retiring, ...added] })
    return revision
  }

  /** The second pass: gives these values this process's schema number, in short transactions. */
  private renumber(keys: Array<Key>): Work<void> {
    const step = inSmallSteps(this.valuesPerStep, (limit) =>
      this.base.operation("migrate", (tx) => ({ limit, count: this.step(tx, keys.slice(0, limit)) }), this.opening)
    )
    return Effect.gen({ self: this }, function* () {
      while (keys.length > 0) {
        const { count, limit } = yield* thenPause(step)
        this.renumbered += count
        keys.splice(0, limit)
      }
    })
  }

  private step(tx: TxView, keys: ReadonlyArray<Key>): number {
    return rewriteChosen(this.base, tx, keys, (items) => this.renumberable(tx, items))
  }

  /**
   * Takes the schemas that still have a value out of `unneeded`. Reads the collection as of one version, because an
   * item of a queue may have moved to a key that the earlier passes had read already.
   */
  private get keepSchemasInUse(): Work<void> {
    return Effect.gen({ self: this }, function* () {
      const { engine }: StoreShape = yield* this.base.store
      const options = { name: "Migrations.migrate", backend: engine.retryingReads, past: engine.past }
      yield* Stream.runForEach(scan(yield* spansOf(this.base), options), ({ entries }) => {
        for (const { cell, key } of entries) this.unneeded.delete(this.tagIn({ key, value: cell.value }))
        return Effect.yieldNow
      })
    })
  }

  /**
   * Retires the unneeded schemas that are `retiring` since `revision` or earlier. If a schema has a later revision, a
   * write has taken it off the list, and another call of `migrate` has added it again. That write may have come after
   * this call's scan, so the schema stays.
   */
  private retire(tx: TxView, revision: number): void {
    const { migratedKey, registration } = this.base
    const { history } = registration.readStored(tx)
    const done = history.retiring.filter(
      (each) => each.revision <= revision && this.unneededNumbers.includes(each.number)
    )
    registration.writeHistory(tx, {
      ...history,
      retired: [...new Set([...history.retired, ...done.map(({ number }) => number)])],
      retiring: history.retiring.filter((each) => !done.includes(each))
    })
    if (this.renumbered > 0) tx.delete(migratedKey)
  }
}
