/**
 * Lets the slots of a local worker acknowledge their items and take the next ones in one transaction. That transaction
 * never waits for an item. While other processes compete, it reserves the items (`reservations.ts`). Whatever it leaves
 * undone, each slot does by its usual end and take, which know how to wait and to report errors. If the worker
 * prefetches (`prefetchingSlots.ts`), the transaction takes for no slot in particular.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Key } from "../../core/keys/Key.ts"
import { lossesOf } from "../../stm/contention/Contender.ts"
import type { Engine } from "../../stm/engine/Engine.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { releaseInBackground, wasCommitted } from "../../stm/run/eventually.ts"
import type { Collection } from "../collections/base/Collection.ts"
import * as Sessions from "../sessions/Sessions.ts"
import { cancelOnError, collectOwn, undoneOnFailure } from "./competingTake.ts"
import { shapeOf } from "./GroupTake.ts"
import {
  isContended,
  mayTakeBesideEnds,
  readOrReserve,
  type Reserved,
  type Reserver,
  type Reserving
} from "./reservations.ts"
import type { Unreadable } from "./schemaDigests.ts"

type StoreEffect<A> = Effect.Effect<A, StoreError, any>

interface BatchTake<H> {
  /** Takes up to `count` items, and does not wait. */
  readonly poll: (tx: TxView, count: number, session: Sessions.Session) => ReadonlyArray<H | Unreadable>
  readonly reserver: Reserver<H | Unreadable> | undefined
}

/** The steps of that transaction, for a queue or a template. */
export interface BatchSteps<H> {
  /** The cells that `acknowledge` reads. */
  readonly keysOf: (held: H) => ReadonlyArray<Key>
  /** Returns `false` if the lease was lost, or the item was removed. */
  readonly acknowledge: (tx: TxView, held: H) => boolean
  /** A take that prefetches ends before the first item that it must not get, and leaves the last one. */
  readonly prepare: (isPrefetch: boolean) => StoreEffect<BatchTake<H>>
  /** As `ItemProvider.cancel`. */
  readonly cancel: (tx: TxView, held: H) => void
}

type Taker<H> = Deferred.Deferred<H | Unreadable | undefined>

/** What a slot gets from its batch. `undefined` says that it must do that part by itself. */
interface Slot<H> {
  readonly ended: Deferred.Deferred<boolean | undefined, StoreError>
  next?: Taker<H> | undefined
}

/**
 * A failure is likely to recur, and so is a conflict at the end of a short queue. So the worker then ends this many items
 * alone. Its ends would otherwise wait for takes that keep losing, and the producers of a bounded queue for its ends.
 */
const unbatchedItems = 256

export class SlotBatches<H extends { readonly session: Sessions.Session; readonly state?: string }> {
  private readonly base: Collection<any>
  private readonly steps: BatchSteps<H>
  /** The slots of the next batch, by the items that they have handled. */
  private readonly ready = new Map<H, Slot<H>>()
  /** One taker for each item that the worker wants to prefetch. */
  private prefetchers: Array<Taker<H>> = []
  private isRunning = false
  private unbatched = 0

  constructor(base: Collection<any>, steps: BatchSteps<H>) {
    this.base = base
    this.steps = steps
  }

  /** Adds a slot whose handler has succeeded to the next batch, if it can. Returns what replaces `acknowledge`. */
  join(fiber: Fiber.Fiber<unknown, unknown>, held: H, acknowledge: StoreEffect<boolean>): StoreEffect<boolean> {
    const engine = shapeOf(fiber, this.base)?.engine
    if (engine === undefined || this.unbatched-- > 0) return acknowledge
    const ended: Slot<H>["ended"] = Deferred.makeUnsafe()
    this.ready.set(held, { ended })
    if (!this.isRunning) this.start(engine, fiber)
    const batched = Effect.flatMap(Deferred.await(ended), (was) =>
      was === undefined ? acknowledge : Exit.succeed(was)
    )
    // An end runs again after a failure, and its batch is over by then.
    let tries = 0
    return Effect.suspend(() => (tries++ === 0 ? batched : acknowledge))
  }

  /** Returns what the batch of `previous` has taken for the same slot, if anything. */
  take(
    restore: <A>(wait: Effect.Effect<A>) => Effect.Effect<A>,
    previous: H | undefined
  ): StoreEffect<H | Unreadable | undefined> {
    const slot = previous && this.ready.get(previous)
    if (slot === undefined) return Effect.undefined
    const next = Deferred.await((slot.next = Deferred.makeUnsafe()))
    return Effect.onError(restore(next), () =>
      releaseInBackground(
        this.base.store,
        Effect.flatMap(next, (taken) => this.cancel([taken]))
      )
    )
  }

  /** Takes up to `count` items in the next batch in which no slot takes. */
  prefetch(engine: Engine, count: number): Effect.Effect<ReadonlyArray<H | Unreadable | undefined>> {
    return Effect.withFiber((fiber) => {
      const takers = Array.from({ length: count }, (): Taker<H> => Deferred.makeUnsafe())
      this.prefetchers = [...takers]
      if (!this.isRunning) this.start(engine, fiber)
      return Effect.andThen(Deferred.await(takers.at(-1)!), Effect.forEach(takers, Deferred.await))
    })
  }

  cancel(taken: ReadonlyArray<H | Unreadable | undefined>): StoreEffect<void> {
    return this.base.operation("process.cancel", (tx) => {
      for (const held of taken) if (held !== undefined && "session" in held) this.steps.cancel(tx, held)
    })
  }

  /** Batches run one at a time, because they would read the same items. Only the end of the store interrupts them. */
  private start(engine: Engine, { context }: Fiber.Fiber<unknown, unknown>): void {
    this.isRunning = true
    let slots: ReadonlyArray<readonly [H, Slot<H>]> = []
    let prefetchers: Array<Taker<H>> = []
    const batch = Effect.flatMap(Effect.yieldNow, () => {
      slots = [...this.ready]
      this.ready.clear()
      prefetchers = slots.some(([, { next }]) => next !== undefined) ? [] : this.prefetchers.splice(0)
      return this.unbatched > 0 ? Effect.void : this.commit(engine, slots, prefetchers)
    })
    const release = () => {
      for (const [, { ended, next }] of slots) {
        Deferred.doneUnsafe(ended, Effect.undefined)
        if (next !== undefined) Deferred.doneUnsafe(next, Effect.undefined)
      }
      for (const taker of prefetchers) Deferred.doneUnsafe(taker, Effect.undefined)
    }
    const isDue = () => this.ready.size + this.prefetchers.length > 0
    const all = Effect.whileLoop({ while: isDue, body: () => batch, step: release })
    // The cast is right, because a worker has the services of its collection.
    engine.forkWith(context, all as Effect.Effect<void>).addObserver(() => {
      slots = [...slots, ...this.ready]
      prefetchers = [...prefetchers, ...this.prefetchers.splice(0)]
      this.ready.clear()
      this.isRunning = false
      release()
    })
  }

  private commit(
    engine: Engine,
    slots: ReadonlyArray<readonly [H, Slot<H>]>,
    prefetchers: Array<Taker<H>>
  ): Effect.Effect<void, never, any> {
    const { base, steps } = this
    const ends = slots.filter(([held]) => held.state !== "done")
    const takers = [...prefetchers, ...slots.flatMap(([, { next }]) => next ?? [])]
    const commit = (session: Sessions.Session, { poll, reserver }: BatchTake<H>) => {
      const reservation = { session, name: session.uniqueName(), count: takers.length }
      let isShort = false
      const take = readOrReserve(reserver, reservation, (tx, count) => {
        const found = poll(tx, count, session)
        isShort = found.length < count
        return found
      })
      let taken: ReadonlyArray<H | Unreadable> | Reserving = []
      const transact = base.operation("process.next", (tx) => {
        taken = []
        const reads = reserver === undefined || !isContended(engine, reserver)
        if (base.waitsForCodec || (reads && isShort && lossesOf(tx) > 0)) return undefined
        tx.prefetch([session.existsKey, ...ends.flatMap(([held]) => steps.keysOf(held))], [])
        if (takers.length > 0 && mayTakeBesideEnds(tx) && Sessions.exists(tx, session)) taken = take(tx)
        return ends.map(([held]) => steps.acknowledge(tx, held))
      })
      return Effect.flatMap(Effect.exit(transact), (exit) => {
        if (Exit.isSuccess(exit) && exit.value !== undefined) {
          exit.value.forEach((was, i) => Deferred.doneUnsafe(ends[i]![1].ended, Exit.succeed(was)))
          if (typeof taken !== "function") return deliver(taken, takers)
          // The next batch need not wait for the collect, which tells these takers itself.
          for (const [, slot] of slots) slot.next = undefined
          prefetchers.length = 0
          return this.collect(engine, reserver!, taken(), takers)
        }
        this.unbatched = unbatchedItems
        const error = Option.getOrUndefined(Exit.findErrorOption(exit))
        if (error?.reason._tag !== "CommitUnknown") return Effect.void
        // Each end asks for the outcome as it does alone, and runs again only if the commit was rejected.
        for (const [, { ended }] of ends) Deferred.doneUnsafe(ended, Exit.fail(error))
        if (typeof taken === "function") return Effect.ignore(cancelOnError(base, reserver!, reservation, exit))
        const items = taken
        // A commit that the store has forgotten may have taken the items.
        const cancel = releaseInBackground(base.store, this.cancel(items))
        const outcome = engine.outages.retry(wasCommitted(engine, error.reason), () => true)
        return Effect.ignore(Effect.flatMap(outcome, (was) => (was ? deliver(items, takers) : cancel)))
      })
    }
    return Effect.matchCauseEffect(Effect.all([Sessions.current(base.store), steps.prepare(prefetchers.length > 0)]), {
      onSuccess: ([session, take]) => commit(session, take),
      onFailure: () => Effect.sync(() => void (this.unbatched = unbatchedItems))
    })
  }

  /** Starts to collect a reservation, in the background. */
  private collect(
    engine: Engine,
    reserver: Reserver<H | Unreadable>,
    reserved: Reserved,
    takers: ReadonlyArray<Taker<H>>
  ): Effect.Effect<void> {
    const { base } = this
    const operation = undoneOnFailure<H | Unreadable>(base, (taken) => this.cancel(taken))
    const collected = collectOwn({ base, label: "process.collect", operation }, reserver, reserved)
    const delivered = Effect.ignore(Effect.flatMap(collected, (items) => deliver(items, takers)))
    return Effect.withFiber(({ context }) => {
      // The cast is right, because a worker has the services of its collection.
      engine.forkWith(context, delivered as Effect.Effect<void>).addObserver(() => {
        for (const taker of takers) Deferred.doneUnsafe(taker, Effect.undefined)
      })
      return Effect.void
    })
  }
}

const deliver = <H>(items: ReadonlyArray<H | Unreadable>, takers: ReadonlyArray<Taker<H>>): Effect.Effect<void> =>
  Effect.sync(() => items.forEach((each, i) => Deferred.doneUnsafe(takers[i]!, Exit.succeed(each))))
