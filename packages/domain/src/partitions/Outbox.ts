/**
 * Carries the jobs of one queue from one partition to another, exactly once, for `send` of `Partitions.ts`. A
 * *partition* is one of several independent stores. `Relay.ts` decides when the jobs are carried.
 *
 * The sender's transaction puts the job into a map of its own partition, the outbox. Any process may then relay it:
 *
 * 1. It reads the target's *receipt* for this source: the ids of the last batch that has arrived.
 * 2. It removes these from the outbox, and then reads the next batch.
 * 3. One transaction in the target adds the jobs and replaces the receipt, unless the receipt has changed since step 1.
 *
 * So a receipt is replaced only after its jobs have left the outbox, and a relay that is late adds nothing. This needs
 * no lease and no clock, and keeps one receipt for each pair of partitions.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type { StoreError } from "../backend/StoreError.ts"
import type { Collection } from "../collections/base/Collection.ts"
import * as DMap from "../collections/map/DMap.ts"
import { Value } from "../core/values/Value.ts"
import type { DJobs } from "../jobs/DJobs.ts"
import { maxRecordBytes, maxTimedJobs } from "../jobs/stored/JobCells.ts"
import { inSmallSteps } from "../store/StepLimit.ts"
import { Store } from "../store/Store.ts"
import type { StoreShape } from "../transaction/engine/StoreKey.ts"
import { checkRoomToGrow } from "../transaction/kernel/refusals.ts"
import * as Tx from "../transaction/Tx.ts"

/** A partition and its store. */
export interface End {
  readonly index: number
  readonly store: StoreShape
}

export class Outbox<A> {
  private readonly jobs: DJobs<A, any, any>
  private readonly base: Collection<A>
  /**
   * The outbox: the jobs by their target partition and their id. A value has the encoded bytes of a job's value, so the
   * queue's Schemas and migrations can read it.
   */
  private readonly waiting: DMap.DMap<readonly [number, string], Uint8Array>
  /** The receipt for each source partition. */
  private readonly receipts: DMap.DMap<number, ReadonlyArray<string>>

  constructor(jobs: DJobs<A, any, any>, base: Collection<A>) {
    this.jobs = jobs
    this.base = base
    const key = Schema.Tuple([Schema.Int, Schema.String])
    this.waiting = DMap.make(`${jobs.name}.outbox`, { key, value: Schema.Uint8Array, partitionBy: "local" })
    this.receipts = DMap.make(`${jobs.name}.receipts`, {
      key: Schema.Int,
      value: Schema.Array(Schema.String),
      partitionBy: "local"
    })
  }

  /** Puts a job into the outbox of the present store. */
  put(target: number, value: A, { engine }: StoreShape): Effect.Effect<void, StoreError, any> {
    const base = this.base
    const encoded = base.operation("send", (tx) => {
      const job = base.values.encode(tx, value, base.items)
      checkRoomToGrow(tx, base.items, job, maxRecordBytes)
      // The time comes first, so that old jobs leave first.
      const id = `${Math.floor(tx.nowMillis()).toString(36).padStart(9, "0")}${engine.clientId}${engine.uniqueNumber().toString(36)}`
      return { id, bytes: job.bytes }
    })
    return Effect.flatMap(encoded, ({ bytes, id }) => this.waiting.set([target, id], bytes))
  }

  /**
   * Returns the partitions for which the present store has jobs, from the index `first` on. Costs one read for each,
   * and one more.
   */
  targets(first = 0): Effect.Effect<ReadonlyArray<number>, StoreError, Store> {
    return Effect.flatMap(this.waiting.keys({ from: [first, ""], limit: 1 }), ([key]) =>
      key === undefined ? Effect.succeed([]) : Effect.map(this.targets(key[0] + 1), (more) => [key[0], ...more])
    )
  }

  /** Relays jobs until the outbox of `source` has none for `target`. */
  relay(source: End, target: End): Effect.Effect<void, StoreError, any> {
    const batch = inSmallSteps(maxTimedJobs, (limit) => this.relayBatch(source, target, limit))
    return Effect.asVoid(Effect.repeat(batch, { while: (isMore) => isMore }))
  }

  private relayBatch(source: End, target: End, limit: number): Effect.Effect<boolean, StoreError, any> {
    const inSource = Effect.provideService(Store, source.store)
    const inTarget = Effect.provideService(Store, target.store)
    const readReceipt = Effect.map(
      this.receipts.get(source.index),
      Option.getOrElse((): ReadonlyArray<string> => [])
    )
    return Effect.gen({ self: this }, function* () {
      const base = this.base
      const receipt = yield* inTarget(readReceipt)
      yield* inSource(this.waiting.removeMany(receipt.map((id) => [target.index, id] as const)))
      const batch = yield* inSource(this.waiting.entries({ prefix: [target.index], limit }))
      if (batch.length === 0) return false
      const jobs = yield* inSource(
        base.operation("relay", (tx) =>
          base.values.convertAll(batch, ([, bytes]) => {
            const job = new Value(bytes)
            // Fails for a job with fields that this process does not know. The job then waits for a process of a newer
            // release.
            base.values.checkComplete(tx, job, base.items)
            return { value: base.values.decode(tx, job, base.items) }
          })
        )
      )
      const ids = batch.map(([[, id]]) => id)
      // The jobs are added only if the receipt is unchanged. No two batches share an id, so comparing the first ids is
      // enough.
      const arrive = Effect.flatMap(readReceipt, ([first]) =>
        first === receipt[0]
          ? Effect.andThen(this.jobs.addMany(jobs), this.receipts.set(source.index, ids))
          : Effect.void
      )
      yield* inTarget(Tx.transact(arrive))
      return true
    })
  }
}
