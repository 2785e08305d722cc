/**
 * Lets consumers in several processes take from one queue without conflicts.
 *
 * A take normally reads the first items and deletes them, in one commit. Consumers in several processes would all read
 * the same items, and all but one would conflict. So after a conflict with another process, a take switches to two
 * phases, with one commit each:
 * 1. The store moves the first items, whichever they are by then, to a prefix that only this take uses. That needs no
 *    read, so it can't conflict.
 * 2. The take reads the items under its prefix, and removes them.
 *
 * Between the two commits the items are still in the store, and the session has a cleanup action that moves them back.
 * So a lost reply or a dead process loses no item.
 *
 * Measured in simulated time, with a store that is 1 ms away: takers in 8 processes need 354 ms with two-phase takes,
 * and 882 ms without.
 *
 * A new item wakes a taker in every process that waits. All of them would try to commit, and only one can win. So a
 * process that has lost such a race backs off at its next wake-ups: it waits until the usual winner has had time to
 * take the item, and only then reads the queue. Offers thus needn't choose which process to wake, and if the winner has
 * died, the item waits only for that short time.
 */
import type * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { identity } from "effect/Function"
import type { StoreError } from "../../../backend/StoreError.ts"
import { prefixEnd } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import type { MoveBack } from "../../../core/sessions/SessionCells.ts"
import { eventually, releaseInBackground } from "../../../stm/run/eventually.ts"
import * as Sessions from "../../sessions/Sessions.ts"
import { hasForeignConflict } from "../../../stm/contention/Contender.ts"
import type { Engine } from "../../../stm/engine/Engine.ts"
import type { Item, TxView } from "../../../stm/kernel/TxView.ts"
import { isAfterWait } from "../../../stm/operations/waits.ts"
import type { Collection } from "../base/Collection.ts"
import { shapeOf } from "./GroupTake.ts"
import { moveBack, type QueueCells } from "./QueueCells.ts"

/**
 * After a conflict, this many takes use two phases. Then a take tries the normal way again, which needs only one
 * commit, to find out whether the other consumers are still there.
 */
const twoPhaseTakesPerConflict = 64

/** Longest time that a woken take backs off, in milliseconds. */
const maxBackoffMillis = 50

type TakeEffect<R> = Effect.Effect<ReadonlyArray<R>, StoreError, any>

/** One take of a queue. `R` is what it returns for an item. */
export interface TakeRequest<R> {
  readonly label: string
  /**
   * Returns the maximum number of items to take. Each attempt calls it again, because more fibers may be waiting by
   * then.
   */
  readonly wanted: (tx?: TxView) => number
  /**
   * Called with the number of items that the commit in flight takes. For a two-phase take, it is called twice: before
   * with the maximum that it may take, and afterwards with the real number.
   */
  readonly found?: (count: number) => void
  /** Takes in one commit: reads up to `max` items and removes them. It may wait for items. */
  readonly byRead: (tx: TxView, max: number) => ReadonlyArray<R>
  /**
   * Takes the reserved items, by removing their cells. Items whose cells it leaves alone go back to the queue.
   */
  readonly collect: (tx: TxView, reserved: ReadonlyArray<Item>) => ReadonlyArray<R>
  /**
   * Wraps the transaction of `collect`. That transaction runs in the background, where the caller's own error handling
   * does not reach it.
   */
  readonly guard?: (collect: TakeEffect<R>) => TakeEffect<R>
  /** Requeues items that were taken for a fiber that is gone. */
  readonly requeue: (taken: ReadonlyArray<R>) => Effect.Effect<unknown, StoreError, any>
}

export class QueueTwoPhaseTakes {
  private readonly base: Collection<any>
  private readonly cells: QueueCells
  /** For each engine, how many more takes use two phases before a take reads again. */
  private readonly twoPhaseTakesLeft = new WeakMap<Engine, number>()
  /**
   * For each engine that has lost a race for a new item and has taken nothing since: how long its woken takes back off.
   */
  private readonly backoffMillis = new WeakMap<Engine, number>()

  constructor(base: Collection<any>, cells: QueueCells) {
    this.base = base
    this.cells = cells
  }

  /**
   * Takes items. On a store across a network, it uses two phases after a recent conflict with another process.
   * Inside a transaction or under a lock, it always reads.
   */
  take<R>(request: TakeRequest<R>): TakeEffect<R> {
    return Effect.withFiber((fiber) => {
      const engine = shapeOf(fiber, this.base)?.engine
      // Two-phase takes help only across a network. Processes that share a file write one at a time and rarely
      // conflict, and the second commit would cost a second sync.
      if (engine?.backend.capabilities.reach !== "network")
        return this.base.operation(request.label, (tx) => takeByRead(tx, request, request.wanted(tx)))
      return this.usesTwoPhases(engine) ? this.inTwoPhases(engine, request) : this.byRead(engine, request, true)
    })
  }

  usesTwoPhases(engine: Engine): boolean {
    return (this.twoPhaseTakesLeft.get(engine) ?? 0) > 0
  }

  private byRead<R>(engine: Engine, request: TakeRequest<R>, mayReserve: boolean): TakeEffect<R> {
    let wokenMillis: number | undefined
    const read = this.base.operation(request.label, (tx) => {
      const max = request.wanted(tx)
      if (isAfterWait(tx)) {
        if (this.backoffMillis.has(engine)) return "backOff"
        wokenMillis = tx.nowMillis()
      } else if (wokenMillis !== undefined && hasForeignConflict(tx)) {
        // This take was woken, and has lost the item to another process. The winner was faster, so it needs less time
        // than this attempt took. From now on, woken takes back off for twice that time.
        this.backoffMillis.set(engine, Math.min(2 * (tx.nowMillis() - wokenMillis), maxBackoffMillis))
        wokenMillis = undefined
      }
      // The codec may have turned out to need an effect since this take began. A two-phase take can't wait for a codec,
      // and would only requeue its items.
      if (this.base.hasCodecWaited || this.base.waitsForCodec) return takeByRead(tx, request, max)
      // Other takes of this process may have begun to use two phases meanwhile. A read would conflict with each of
      // them, so this take uses two phases, too. That applies only to a take of one item. Takes of several items
      // continue to read, because many of their reservations would find the queue empty.
      if (mayReserve && max === 1 && this.usesTwoPhases(engine)) return "twoPhase"
      // After a conflict with another process, switch to two phases only if the queue has all `max` items. A take that
      // finds fewer has read to the end of the queue, so its conflict may have been with an offer, not with another
      // consumer.
      const isContended =
        mayReserve &&
        max > 0 &&
        hasForeignConflict(tx) &&
        this.cells.findAvailable(tx, max, (range) => tx.range(range)).length === max
      return isContended ? "twoPhase" : takeByRead(tx, request, max)
    })
    return Effect.flatMap(read, (taken) => {
      if (taken === "backOff")
        return Effect.delay(this.byRead(engine, request, true), this.backoffMillis.get(engine) ?? 0)
      if (taken !== "twoPhase") {
        if (taken.length > 0) this.backoffMillis.delete(engine)
        return Effect.succeed(taken)
      }
      this.twoPhaseTakesLeft.set(engine, twoPhaseTakesPerConflict)
      return this.inTwoPhases(engine, request)
    })
  }

  private inTwoPhases<R>(engine: Engine, request: TakeRequest<R>): TakeEffect<R> {
    const max = request.wanted()
    request.found?.(max)
    this.twoPhaseTakesLeft.set(engine, this.twoPhaseTakesLeft.get(engine)! - 1)
    return Effect.flatMap(this.reserveInBackground(engine, request, max), (taken) => {
      request.found?.(taken.length)
      if (taken.length > 0) {
        this.backoffMillis.delete(engine)
        return Effect.succeed(taken)
      }
      // The reservation got nothing, so the take falls back to a read. Only a read can wait for an item, take delayed
      // items that are due, wait for a codec, and report an item that this process can't decode.
      this.twoPhaseTakesLeft.set(engine, 0)
      return this.byRead(engine, request, false)
    })
  }

  /**
   * Runs a two-phase take in a fiber of the engine. An interruption between its two commits would leave the items under
   * the reservation's prefix until the session ends. So the take always runs to its end. If the caller was interrupted
   * meanwhile, the items are then requeued.
   */
  private reserveInBackground<R>(engine: Engine, request: TakeRequest<R>, max: number): TakeEffect<R> {
    return Effect.withFiber(({ context }) => {
      let result: Deferred.Deferred<ReadonlyArray<R>, StoreError> | undefined
      const start = Effect.suspend(() => {
        const ended = (result = Deferred.makeUnsafe())
        const twoPhaseTake = Effect.onExit(this.reserveAndCollect(request, max), (exit) =>
          Deferred.done(ended, Exit.hasInterrupts(exit) ? Exit.fail(engine.closedError()) : exit)
        )
        // The cast is right: the caller's context has the store and all else that the take needs.
        engine.fork(Effect.provideContext(Effect.ignore(twoPhaseTake), context) as Effect.Effect<void>, true)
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

  private reserveAndCollect<R>(request: TakeRequest<R>, max: number): TakeEffect<R> {
    const { guard = identity, label } = request
    const base = this.base
    const cells = this.cells
    return Effect.flatMap(Sessions.current(base.store), (session) => {
      const actionName = session.uniqueName()
      const reservation: MoveBack = {
        kind: "moveBack",
        from: cells.reservedItems + encodePart(session.id) + actionName,
        to: cells.items
      }
      // The first commit. It gets nothing while a delayed item is due, because that item must come first.
      //
      // It does not check that the session still exists. If the session has ended, other processes find the cleanup
      // action without a session, and run it.
      const move = base.operation(`${label}.allot`, (tx) => {
        if (cells.isAnyDue(tx)) return false
        Sessions.addCleanup(tx, session, actionName, reservation)
        tx.take(reservation.to, max, reservation.from)
        return true
      })
      const end = (tx: TxView): void => {
        moveBack(tx, reservation)
        Sessions.dropCleanup(tx, session, actionName)
      }
      const collect = base.operation(label, (tx) => {
        const range = { start: reservation.from, end: prefixEnd(reservation.from) }
        tx.prefetch([session.existsKey], [range])
        const live = tx.range(range).filter((item) => {
          const isExpired = base.isExpired(tx, item.value, item.key)
          if (isExpired) cells.remove(tx, item)
          return !isExpired
        })
        // The items may be for several fibers, and nothing interrupts this one. So a codec must not wait here.
        const taken = request.collect(tx, base.waitsForCodec ? [] : live)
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

const takeByRead = <R>(tx: TxView, { byRead, found }: TakeRequest<R>, max: number): ReadonlyArray<R> => {
  const taken = byRead(tx, max)
  found?.(taken.length)
  return taken
}
