/**
 * Lets consumers in several processes take from one queue without conflicts.
 *
 * A take normally reads the first items and deletes them, in one commit. Once another process has beaten it to them, it
 * makes a *claim* instead: the store moves the first items to a prefix that only this take uses. A second commit removes
 * them from there. Until then they are in the store, so a lost reply or a dead process loses none.
 *
 * A new item wakes all processes that wait. One that has lost such a race *stands back* at its next wake-ups: it looks only
 * when the winner has had time to take the item. So offers needn't choose whom to wake, and a dead process delays no item.
 */
import type * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { identity } from "effect/Function"
import { closedError } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { prefixEnd } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import type { MoveBack } from "../../core/sessions/SessionCells.ts"
import * as Sessions from "../../sessions/Sessions.ts"
import type { Engine } from "../../transaction/engine/Engine.ts"
import { Attempt } from "../../transaction/run/Attempt.ts"
import { eventually, releaseInBackground } from "../../transaction/run/eventually.ts"
import { hasLostToOtherProcess, shapeOf } from "../../transaction/run/GroupTake.ts"
import type { Item, TxView } from "../../transaction/run/TxView.ts"
import type { Collection } from "../base/Collection.ts"
import { moveBack, type QueueCells } from "./QueueCells.ts"

/** Claims after one conflict. Then a take reads again, because that is cheaper if the other consumers have gone. */
const claimsPerConflict = 64

/** Longest time that a woken take stands back, in milliseconds. */
const maxStandBackMillis = 50

type Taking<R> = Effect.Effect<ReadonlyArray<R>, StoreError, any>

/** One take of a queue. `R` is what it returns for an item. */
export interface TakeRequest<R> {
  readonly label: string
  /** The most items to take. Each attempt asks again. */
  readonly wanted: () => number
  /** Gets the number of items that the commit in flight takes at most. */
  readonly found?: (count: number) => void
  /** Reads up to `max` items and takes them. It may wait for them. */
  readonly byRead: (tx: TxView, max: number) => ReadonlyArray<R>
  /** Takes claimed items. Those whose cells it leaves go back to the queue. */
  readonly collect: (tx: TxView, claimed: ReadonlyArray<Item>) => ReadonlyArray<R>
  /** Wraps the transaction of `collect`, which goes on after an interruption of the caller. */
  readonly guard?: (collect: Taking<R>) => Taking<R>
  /** Requeues items that were taken for a fiber that is gone. */
  readonly requeue: (taken: ReadonlyArray<R>) => Effect.Effect<unknown, StoreError, any>
}

export class QueueClaims {
  readonly #base: Collection<any>
  readonly #cells: QueueCells
  /** How many more takes make a claim, for each engine. */
  readonly #claimsLeft = new WeakMap<Engine, number>()
  /** How long a woken take stands back, for each engine that has lost a race and taken nothing since. */
  readonly #standBackMillis = new WeakMap<Engine, number>()

  constructor(base: Collection<any>, cells: QueueCells) {
    this.#base = base
    this.#cells = cells
  }

  /** Takes items, by a claim if other processes take, too. Inside a transaction it always reads. */
  take<R>(request: TakeRequest<R>): Taking<R> {
    return Effect.withFiber((fiber) => {
      const engine = shapeOf(fiber, this.#base)?.engine
      // Processes that share a file take turns to write, and a second commit would cost a second sync.
      if (engine?.backend.capabilities.reach !== "network")
        return this.#base.operation(request.label, (tx) => takeByRead(tx, request, request.wanted()))
      return (this.#claimsLeft.get(engine) ?? 0) > 0
        ? this.#byClaim(engine, request)
        : this.#byRead(engine, request, true)
    })
  }

  #byRead<R>(engine: Engine, request: TakeRequest<R>, mayClaim: boolean): Taking<R> {
    let wokenMillis: number | undefined
    const read = this.#base.operation(request.label, (tx) => {
      const max = request.wanted()
      if (isWoken(tx)) {
        if (this.#standBackMillis.has(engine)) return "standBack"
        wokenMillis = tx.nowMillis()
      } else if (wokenMillis !== undefined && hasLostToOtherProcess(tx)) {
        // The winner has needed at most as long as this attempt.
        this.#standBackMillis.set(engine, Math.min(2 * (tx.nowMillis() - wokenMillis), maxStandBackMillis))
        wokenMillis = undefined
      }
      // A take that finds fewer also conflicts with offers. A claim would not help it.
      const isContended =
        mayClaim &&
        max > 0 &&
        hasLostToOtherProcess(tx) &&
        this.#cells.findAvailable(tx, max, (range) => tx.range(range)).length === max
      return isContended ? "claim" : takeByRead(tx, request, max)
    })
    return Effect.flatMap(read, (taken) => {
      if (taken === "standBack")
        return Effect.delay(this.#byRead(engine, request, true), this.#standBackMillis.get(engine) ?? 0)
      if (taken !== "claim") {
        if (taken.length > 0) this.#standBackMillis.delete(engine)
        return Effect.succeed(taken)
      }
      this.#claimsLeft.set(engine, claimsPerConflict)
      return this.#byClaim(engine, request)
    })
  }

  #byClaim<R>(engine: Engine, request: TakeRequest<R>): Taking<R> {
    const max = request.wanted()
    request.found?.(max)
    this.#claimsLeft.set(engine, this.#claimsLeft.get(engine)! - 1)
    return Effect.flatMap(this.#claimInBackground(engine, request, max), (taken) => {
      request.found?.(taken.length)
      if (taken.length > 0) {
        this.#standBackMillis.delete(engine)
        return Effect.succeed(taken)
      }
      // Only a read can wait, take delayed items, and pass over those that this process can't decode.
      this.#claimsLeft.set(engine, 0)
      return this.#byRead(engine, request, false)
    })
  }

  /** A claim runs to its end in a fiber of the store. If its caller is interrupted, the items are requeued. */
  #claimInBackground<R>(engine: Engine, request: TakeRequest<R>, max: number): Taking<R> {
    return Effect.withFiber(({ context }) => {
      let result: Deferred.Deferred<ReadonlyArray<R>, StoreError> | undefined
      const start = Effect.suspend(() => {
        const ended = (result = Deferred.makeUnsafe())
        const claim = Effect.onExit(this.#claim(request, max), (exit) =>
          Deferred.done(ended, Exit.hasInterrupts(exit) ? Exit.fail(closedError()) : exit)
        )
        // The caller's context has the store.
        engine.fork(Effect.provideContext(Effect.ignore(claim), context) as Effect.Effect<void>, true)
        return Deferred.await(ended)
      })
      return Effect.onInterrupt(start, () => {
        if (result === undefined) return Effect.void
        const requeue = Effect.matchEffect(Deferred.await(result), {
          onFailure: () => Effect.void,
          onSuccess: request.requeue
        })
        return eventually<any>(engine, requeue, context as Context.Context<any>)
      })
    })
  }

  #claim<R>(request: TakeRequest<R>, max: number): Taking<R> {
    const { guard = identity, label } = request
    const base = this.#base
    const cells = this.#cells
    return Effect.flatMap(Sessions.current(base.store), (session) => {
      const slot = session.nextSlot()
      const claim: MoveBack = { kind: "moveBack", from: cells.claimed + encodePart(session.id) + slot, to: cells.items }
      // It needn't check the session. If that has ended, observers find the cleanup action as an orphan.
      const move = base.operation(`${label}.claim`, (tx) => {
        if (cells.isAnyDue(tx)) return false
        Sessions.addCleanup(tx, session, slot, claim)
        tx.take(claim.to, max, claim.from)
        return true
      })
      const end = (tx: TxView): void => {
        moveBack(tx, claim)
        Sessions.dropCleanup(tx, session, slot)
      }
      const collect = base.operation(label, (tx) => {
        const range = { start: claim.from, end: prefixEnd(claim.from) }
        tx.prefetch([session.existsKey], [range])
        const live = tx.range(range).filter((item) => {
          const isExpired = base.isExpired(tx, item.value)
          if (isExpired) cells.remove(tx, item)
          return !isExpired
        })
        const taken = request.collect(tx, live)
        end(tx)
        return taken
      })
      return Effect.onError(
        Effect.flatMap(move, (isMoved) => (isMoved ? guard(collect) : Effect.succeed([]))),
        (cause) => releaseInBackground(base.store, base.operation("requeue", end), Exit.failCause(cause))
      )
    })
  }
}

/** Whether the attempt follows a wait. */
const isWoken = (tx: TxView): boolean => Attempt.is(tx) && tx.transaction.reason === "retry"

const takeByRead = <R>(tx: TxView, { byRead, found }: TakeRequest<R>, max: number): ReadonlyArray<R> => {
  const taken = byRead(tx, max)
  found?.(taken.length)
  return taken
}
