/**
 * Runs a take that is a transaction of its own, in a process that has the store. While other processes compete, the
 * take reserves its items (`reservations.ts`).
 *
 * Measured in simulated time, with a store that is 1 ms away: takers in 8 processes need 354 ms with reservations, and
 * 882 ms without.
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
import { memoize } from "effect/Function"
import type { StoreError } from "../../backend/StoreError.ts"
import { askForTurns, lossesOf } from "../../stm/contention/Contender.ts"
import type { Engine } from "../../stm/engine/Engine.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { withoutYield } from "../../stm/interop/withoutYield.ts"
import { isAfterWait } from "../../stm/operations/waits.ts"
import { assume } from "../../stm/reads/guesses.ts"
import { eventually, releaseInBackground } from "../../stm/run/eventually.ts"
import type { Collection } from "../collections/base/Collection.ts"
import * as Sessions from "../sessions/Sessions.ts"
import { shapeOf } from "./GroupTake.ts"
import * as Reservations from "./reservations.ts"

/** Longest time that a woken take backs off, in milliseconds. */
const maxBackoffMillis = 50

type TakeEffect<A> = Effect.Effect<ReadonlyArray<A>, StoreError, any>

/** Runs a transaction that may take items. If it fails with `CommitUnknown`, this must see to their return. */
export type TakingOperation<A> = <B extends ReadonlyArray<A> | string | undefined>(
  label: string,
  run: (tx: TxView) => B
) => Effect.Effect<B, StoreError, any>

/** For leased items. `undo` gets what the last attempt has taken, and must do nothing if that did not commit. */
export const undoneOnFailure =
  <A>(
    base: Collection<any>,
    undo: (taken: ReadonlyArray<A>) => Effect.Effect<unknown, StoreError, any>
  ): TakingOperation<A> =>
  (label, run) =>
    Effect.suspend(() => {
      let taken: ReadonlyArray<A> = []
      const taking = base.operation(label, (tx) => {
        taken = []
        const result = run(tx)
        if (typeof result === "object") taken = result
        return result
      })
      return Effect.onExitPrimitive(withoutYield(taking), (exit) =>
        Exit.isSuccess(exit) || taken.length === 0 ? undefined : releaseInBackground(base.store, undo(taken), exit)
      )
    })

/** `A` is what the take returns for an item. */
export interface TakeRequest<A> {
  readonly base: Collection<any>
  readonly label: string
  /** Returns the maximum number of items. Each attempt asks again, because more fibers may be waiting by then. */
  readonly wanted: (tx?: TxView) => number
  /** Called with the number of items that the commit in flight takes, or may take. */
  readonly found?: ((count: number) => void) | undefined
  /** Reads up to `max` items and takes them. It may wait for items. */
  readonly read: (tx: TxView, max: number) => ReadonlyArray<A>
  readonly reserver: Reservations.Reserver<A> | undefined
  /** Default: an operation of `base`. */
  readonly operation?: TakingOperation<A> | undefined
  /** Requeues items that were collected for a caller that is gone. Only an uninterruptible caller may leave it out. */
  readonly requeue?: ((taken: ReadonlyArray<A>) => Effect.Effect<unknown, StoreError, any>) | undefined
}

/** By collection: how long woken takes back off, if the engine has lost a race and has taken nothing since. */
const backoffMillis = memoize((_: Engine) => new WeakMap<object, number>())

/** Takes items. Inside a transaction or under a lock, it always reads. */
export const competingTake = <A>(request: TakeRequest<A>): TakeEffect<A> =>
  Effect.withFiber((fiber) => {
    const { base, reserver, wanted } = request
    const engine = shapeOf(fiber, base)?.engine
    if (reserver === undefined || engine === undefined || !Reservations.mayReserveIn(engine))
      return operationOf(request)(request.label, (tx) => {
        askForTurns(tx)
        return reported(request, request.read(tx, wanted(tx)))
      })
    const take = { engine, request, reserver }
    return Reservations.isContended(engine, reserver) ? byReservation(take) : byRead(take, true)
  })

interface Take<A> {
  readonly engine: Engine
  readonly request: TakeRequest<A>
  readonly reserver: Reservations.Reserver<A>
}

const operationOf = <A>({ base, operation }: Pick<TakeRequest<A>, "base" | "operation">): TakingOperation<A> =>
  operation ?? ((label, run) => base.operation(label, run))

const reported = <A>({ found }: TakeRequest<A>, taken: ReadonlyArray<A>): ReadonlyArray<A> => {
  found?.(taken.length)
  return taken
}

const byRead = <A>(take: Take<A>, mayReserve: boolean): TakeEffect<A> => {
  const { engine, request, reserver } = take
  const { base } = request
  const backoffs = backoffMillis(engine)
  let wokenMillis: number | undefined
  const read = operationOf(request)(request.label, (tx) => {
    const max = request.wanted(tx)
    if (isAfterWait(tx)) {
      if (backoffs.has(base)) return "backOff"
      wokenMillis = tx.nowMillis()
    } else if (wokenMillis !== undefined && lossesOf(tx) > 0) {
      // This take was woken, and has lost the item to another process. The winner was faster, so it needs less time
      // than this attempt took. From now on, woken takes back off for twice that time.
      backoffs.set(base, Math.min(2 * (tx.nowMillis() - wokenMillis), maxBackoffMillis))
      wokenMillis = undefined
    }
    // The codec may have turned out to need an effect since this take began. A collect can't wait for a codec.
    if (!mayReserve || base.hasCodecWaited || base.waitsForCodec) return reported(request, request.read(tx, max))
    if (Reservations.shouldReserve(tx, reserver)) return "reserve"
    const taken = request.read(tx, max)
    if (taken.length === 0) Reservations.reserveIfBehindOthers(tx, reserver, max)
    return reported(request, taken)
  })
  return Effect.flatMap(read, (taken) => {
    if (taken === "backOff") return Effect.delay(byRead(take, true), backoffs.get(base) ?? 0)
    if (taken === "reserve") return byReservation(take)
    if (taken.length > 0) backoffs.delete(base)
    return Effect.succeed(taken)
  })
}

const byReservation = <A>(take: Take<A>): TakeEffect<A> => {
  const { engine, request } = take
  const count = request.wanted()
  request.found?.(count)
  const taking = reserveAndCollect(take, count)
  const { requeue } = request
  return Effect.flatMap(requeue === undefined ? taking : inBackground(engine, taking, requeue), (taken) => {
    request.found?.(taken.length)
    // Only a read can wait for an item or a codec, and report an item that this process can't decode.
    if (taken.length === 0) return byRead(take, false)
    backoffMillis(engine).delete(request.base)
    return Effect.succeed(taken)
  })
}

const reserveAndCollect = <A>({ request, reserver }: Take<A>, count: number): TakeEffect<A> => {
  const { base, label } = request
  return Effect.flatMap(Sessions.current(base.store), (session) => {
    const reservation = { session, name: session.uniqueName(), count }
    // This does not check that the session still exists. If it has ended, other processes find the cleanup action
    // without a session, and run it.
    const reserve = base.operation(`${label}.reserve`, (tx) =>
      reserver.canReserve(tx) ? Reservations.reserve(tx, reserver, reservation) : undefined
    )
    return Effect.flatMap(cancelOnError(base, reserver, reservation, reserve), (reserved) =>
      reserved === undefined ? Effect.succeed([]) : collectOwn(request, reserver, reserved())
    )
  })
}

/** Collects a reservation of this process. It may be for several fibers, so it does not wait for a codec. */
export const collectOwn = <A>(
  request: Pick<TakeRequest<A>, "base" | "label" | "operation">,
  reserver: Reservations.Reserver<A>,
  reserved: Reservations.Reserved
): TakeEffect<A> => {
  const { base, label } = request
  const { count, session } = reserved
  const collected = Reservations.collect(reserver, reserved, (step) =>
    operationOf(request)(label, (tx) => {
      if (session.existsCell !== undefined) assume(tx, session.existsKey, session.existsCell)
      const isUsable = Sessions.exists(tx, session) && !session.isLost() && !base.waitsForCodec
      return step(tx, isUsable ? count : 0)
    })
  )
  return cancelOnError(base, reserver, reserved, collected)
}

/** Runs a commit that makes or ends a reservation. If that fails, the reservation is cancelled in the background. */
export const cancelOnError = <A>(
  base: Collection<any>,
  reserver: Reservations.Reserver<unknown>,
  reservation: Reservations.Reservation,
  self: Effect.Effect<A, StoreError, any>
): Effect.Effect<A, StoreError, any> =>
  Effect.onError(self, (cause) => {
    const cancel = base.operation("requeue", (tx) => reserver.cancel(tx, reservation))
    return releaseInBackground(base.store, cancel, Exit.failCause(cause))
  })

/**
 * Runs a take in a fiber of the engine, so that no interruption comes between its collect and its result. If the caller
 * was interrupted meanwhile, the items are then requeued.
 */
const inBackground = <A>(
  engine: Engine,
  taking: TakeEffect<A>,
  requeue: NonNullable<TakeRequest<A>["requeue"]>
): TakeEffect<A> =>
  Effect.withFiber(({ context }) => {
    let result: Deferred.Deferred<ReadonlyArray<A>, StoreError> | undefined
    const start = Effect.suspend(() => {
      const ended = (result = Deferred.makeUnsafe())
      const reporting = Effect.onExit(taking, (exit) =>
        Deferred.done(ended, Exit.hasInterrupts(exit) ? Exit.fail(engine.closedError()) : exit)
      )
      // The cast is right: the caller's context has the store and all else that the take needs.
      engine.fork(Effect.provideContext(Effect.ignore(reporting), context) as Effect.Effect<void>, true)
      return Deferred.await(ended)
    })
    return Effect.onInterrupt(start, () => {
      if (result === undefined) return Effect.void
      const undo = Effect.matchEffect(Deferred.await(result), { onFailure: () => Effect.void, onSuccess: requeue })
      return eventually<any>(engine, undo, context as Context.Context<any>)
    })
  })
