/**
 * Stores a *death*, a pending notification, for each job that has become dead, until the queue's option `onDead` has
 * run for it (`worker/OnDead.ts`).
 *
 * A job can die in a process that never called `DJobs.make` for its queue: in the cleanup of a session, or when its
 * child is cancelled. That process doesn't know the option. So a cell says that the queue has an `onDead`, and the
 * commit that ends the job records its death. The dead job may be replaced or removed immediately, so a death has a
 * copy of its value.
 */
import * as Schema from "effect/Schema"
import type { Key } from "../../../../core/keys/Key.ts"
import { encode, encodePart } from "../../../../core/keys/KeyCodec.ts"
import { jsonOf, jsonValue } from "../../../../core/values/JsonValue.ts"
import type { Value } from "../../../../core/values/Value.ts"
import { limitsOf } from "../../../../stm/kernel/refusals.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import { getUsuallyAbsent } from "../../../../stm/reads/guesses.ts"
import { attemptsOf, marker } from "../JobCells.ts"
import { keysAfter, type StoredJob } from "../JobKeys.ts"
import type { JobMetadata } from "../JobValue.ts"
import { uniqueSeed } from "../newJob.ts"

export const Death = Schema.Struct({
  /** The unique id of this death within its queue. */
  tag: Schema.String,
  job: Schema.Struct({
    id: Schema.String,
    name: Schema.optionalKey(Schema.String),
    attempts: Schema.Int,
    failure: Schema.String
  }),
  diedMillis: Schema.Finite,
  /**
   * How often `onDead` has failed for this death, and when it is to run next. Both are 0 at first, so the first run is
   * due immediately, whatever a clock says.
   */
  failures: Schema.Int,
  dueMillis: Schema.Finite
})
export type Death = typeof Death.Type

/**
 * Returns as many of the jobs as can die in one commit, and at least one. Each death copies its job's value, and these
 * copies may use a quarter of a request.
 */
export const firstToDie = (tx: TxView, jobs: ReadonlyArray<StoredJob>): ReadonlyArray<StoredJob> => {
  let leftBytes = limitsOf(tx).requestBytes / 4
  return jobs.filter(({ metadata, value }, i) => (leftBytes -= metadata.valueBytes ?? value?.size ?? 0) >= 0 || i === 0)
}

export class OnDeadQueue {
  /** `(name, null, "deaths")`: all these cells. An import must get a value before its death, so values sort first. */
  readonly prefix: Key
  /** `(prefix, null)`: present if deaths are to be recorded. */
  readonly wanted: Key
  /** `(prefix, true, dueMillis, diedMillis, tag)`: each `Death`. */
  readonly list: Key
  /** `(prefix, false, tag)`: the copy of each dead job's value. */
  readonly values: Key
  /** Whether this handle of the queue has an `onDead`. */
  private readonly hasOnDead: boolean

  constructor(name: string, hasOnDead = false) {
    this.prefix = encode([name, null, "deaths"])
    this.wanted = this.prefix + encodePart(null)
    this.list = this.prefix + encodePart(true)
    this.values = this.prefix + encodePart(false)
    this.hasOnDead = hasOnDead
  }

  /** If this handle has an `onDead`, makes all processes record deaths. */
  announce(tx: TxView): void {
    if (this.hasOnDead && tx.get(this.wanted) === undefined) tx.set(this.wanted, marker)
  }

  // Whether deaths must be recorded for this queue.
  areWanted(tx: TxView): boolean {
    return this.hasOnDead || getUsuallyAbsent(tx, this.wanted) !== undefined
  }

  record(tx: TxView, id: string, dead: JobMetadata, value: Value): void {
    const { failure = "", name } = dead
    const job = { id, ...(name !== undefined && { name }), attempts: attemptsOf(dead), failure }
    const tag = uniqueSeed(tx)
    this.put(tx, { tag, job, diedMillis: tx.nowMillis(), failures: 0, dueMillis: 0 })
    tx.set(this.valueKey(tag), value)
  }

  put(tx: TxView, death: Death): void {
    tx.set(this.keyOf(death), jsonValue(death))
  }

  remove(tx: TxView, death: Death): void {
    tx.delete(this.keyOf(death))
    tx.delete(this.valueKey(death.tag))
  }

  /** Returns the deaths that are due first. */
  first(tx: TxView, limit: number): ReadonlyArray<Death> {
    // The cast is right, because only `put` writes these cells.
    return tx.range({ ...keysAfter(this.list), limit }).map(({ value }) => jsonOf(value) as Death)
  }

  keyOf({ diedMillis, dueMillis, tag }: Death): Key {
    return this.list + encode([dueMillis, diedMillis, tag])
  }

  valueKey(tag: string): Key {
    return this.values + encodePart(tag)
  }
}
