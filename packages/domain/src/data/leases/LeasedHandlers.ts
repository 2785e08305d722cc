/**
 * Takes items, runs a handler with each, and acknowledges them or requeues them. Queues, tuple spaces and job queues use
 * it. Queues and job queues also share their take (`takeFrom`). A tuple space has its own, because of its templates.
 *
 * Each item is taken under the lease of this process's session. If the process dies, another process requeues
 * the item. If the lease is lost while a handler runs, the handler is interrupted.
 *
 * A take that waits holds nothing, so its session closes after one lease duration. The take then continues to wait
 * without a session.
 */
import * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { identity } from "effect/Function"
import { hasCode, isNoSuchTenant } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { Key } from "../../core/keys/Key.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import { releaseAndConfirm, releaseInBackground } from "../../stm/run/eventually.ts"
import * as Sessions from "../sessions/Sessions.ts"
import { IsReleasing } from "../../stm/fences/writeFences.ts"
import { isInTransaction } from "../../stm/context/currentAttempt.ts"
import { onCall } from "../sessions/SessionWatch.ts"
import type { StoreShape } from "../../stm/engine/StoreKey.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { refuseInWorkflow } from "../../stm/context/inWorkflow.ts"
import { refuseInTransaction, takeInstead } from "../../stm/context/onlyOutside.ts"
import { beginHandler, countedHandler } from "../../stm/operations/counted.ts"
import * as Operation from "../../stm/operations/Operation.ts"
import { retryWhole, retryEachTransaction } from "../../stm/context/outageRetries.ts"
import { saysRemoved } from "../../stm/store/restoreMarker.ts"
import type { Collection } from "../collections/base/Collection.ts"
import { asHandler, deliveryAnnotations, type NamedDelivery } from "./asHandler.ts"
import type { ClientTake } from "./ClientTake.ts"
import { competingTake, undoneOnFailure } from "./competingTake.ts"
import { GroupTakes, type Source } from "./GroupTake.ts"
import {
  closedWithoutDone,
  exitWithinGrace,
  failIfInterruptedByItself,
  type GraceOptions,
  runWhileLeased,
  warnWithoutDone,
  withGraceOf
} from "./leasedRuns.ts"
import { leaseEndedError, isCausedByLeaseLoss, leaseLostError } from "./LeaseLost.ts"
import { trackedEnd } from "./LocalWork.ts"
import { canGiveBackIn, type Reserver } from "./reservations.ts"
import type { Unreadable } from "./schemaDigests.ts"
import type { Decision } from "./Decided.ts"
import type { Standing } from "./itemPolicy.ts"
import { buryIn, runStoreWorker } from "./runStoreWorker.ts"
import { type BatchSteps, SlotBatches } from "./SlotBatches.ts"
import type { Prefetcher, SlotLeases } from "./SlotLeases.ts"
import type { ItemWorker } from "./workerSlots.ts"

/** An item that was taken and must be acknowledged. */
export interface LeasedItem {
  readonly session: Sessions.Session
  /** The item's name in messages, such as `item 12.0`. */
  readonly label: string
  /** The store's time at which it was taken, in milliseconds since 1970. */
  readonly sinceMillis: number
  /** `done`: its `done` has committed. `ended`: its handler or scope has ended without that. */
  state?: "done" | "ended"
  /**
   * Set if a `done` outside a transaction was interrupted. The work is finished, so this removal replaces the requeue
   * at the end of the handler or scope. It returns `false` if the lease was lost.
   */
  lateRemoval?: Effect.Effect<boolean, StoreError, any>
  /** As in `Decidable`. */
  decision?: Decision | undefined
  readonly standing?: Standing | undefined
  /** As in `Prefetchable`. */
  mayPrefetch?: boolean | undefined
}

/**
 * The result of a take that has found no item, but must not wait. Either it has written something that a wait would
 * undo, or there are more items to look at. So the take commits, and the caller takes again.
 */
export interface Prepared {
  readonly isPrepared: true
}

/** How a collection takes items and returns them. Each function is a step of a transaction. */
export interface ItemProvider<H extends LeasedItem> {
  readonly base: Collection<any>
  /** What the collection is called in messages, such as `Queue "mails"`. */
  readonly label: string
  /** Cells that every take reads. They are fetched together with the session. */
  readonly keys?: ReadonlyArray<Key>
  /** Takes up to `count` items under a session that exists. Waits (`retry`) for the first one. */
  readonly take: (
    tx: TxView,
    count: number,
    session: Sessions.Session,
    client?: ClientTake
  ) => ReadonlyArray<H | Unreadable | Prepared>
  /** Waits (`retry`) as long as `take` would, but takes nothing. `sid` is the taker's last session, if known. */
  readonly awaitItem: (tx: TxView, sid: string, schemaDigest?: number) => void
  /** Replaces `take` while other processes compete. */
  readonly reserver: Reserver<H | Unreadable>
  /**
   * Undoes a take, because the taker was interrupted before it got the item. Does nothing if the take did not commit.
   */
  readonly cancel: (tx: TxView, held: H) => void
}

/** Acknowledges an item, or requeues it. Returns `false` if the lease was lost. */
type EndDelivery<H, B, E> = (held: H, exit: Exit.Exit<B, E>) => Effect.Effect<boolean, StoreError, any>

type Restore = <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.Effect<A, E, R>

/**
 * Takes one item under the session of this process, and waits for one. It runs uninterruptibly, and wraps its waits in
 * `restore`. If it fails or is interrupted, it has taken nothing.
 */
export type Take<H> = (restore: Restore) => Effect.Effect<H, StoreError, any>

/** What `process` and `takeLeased` need of a queue or a tuple space. */
export interface Leasing<H> {
  readonly take: Take<H>
  /** As `EndDelivery`. `isOfWorker` says that the caller is a worker, which is only interrupted when it stops. */
  readonly end: (
    held: H,
    exit: Exit.Exit<unknown, unknown>,
    isOfWorker: boolean
  ) => Effect.Effect<boolean, StoreError, any>
  /**
   * What `done` does in its transaction: removes the item and its cleanup action. Returns `false`, and does nothing, if
   * that action is gone, because the item may then belong to another handler.
   */
  readonly remove: (tx: TxView, held: H) => boolean
  readonly batch: BatchSteps<H>
  readonly describe: (held: H) => NamedDelivery
}

type Done = Effect.Effect<void, StoreError>

interface HandleOptions<H> {
  /** For how long the handler may continue after its caller is interrupted. */
  readonly graceMillis?: number | undefined
  /**
   * Returns an error if the handler has succeeded, but its result could not be stored, so that a failure was recorded
   * instead. `handle` then fails with that error.
   */
  readonly refusalOf?: (held: H) => StoreError | undefined
  /** Wraps the wait for the fiber of the handler. */
  readonly aroundRun?: (held: H, run: Effect.Effect<any, any, any>) => typeof run
}

/** Nothing was taken, because this session has ended. */
interface SessionEnded {
  readonly ended: Sessions.Session
}

type TakeResult<H> = H | Unreadable | Prepared | SessionEnded

const isHeld = <H extends LeasedItem>(taken: TakeResult<H>): taken is H => "session" in taken

/** Waits without a session until there may be an item. Meanwhile, this process still cleans up after dead processes. */
export const idleUntilItem = (
  { awaitItem, base }: Pick<ItemProvider<any>, "awaitItem" | "base">,
  sid = "",
  schemaDigest?: number
): Effect.Effect<void, StoreError, any> =>
  Effect.raceFirst(
    base.operation("process.rest", (tx) => awaitItem(tx, sid, schemaDigest)),
    onCall(base.store)
  )

/** Takes items under the session of this process, one for each caller. */
const groupTakeSourceOf = <H extends LeasedItem>({
  awaitItem,
  base,
  cancel,
  keys,
  reserver,
  take
}: ItemProvider<H>): Source<TakeResult<H>> => {
  const requeue = (all: ReadonlyArray<TakeResult<H>>) =>
    base.operation("process.cancel", (tx) => {
      for (const held of all) if (isHeld(held)) cancel(tx, held)
    })
  // Without this wait, an idle taker would open a new session whenever its last one has closed.
  const idleIfEnded = (results: ReadonlyArray<TakeResult<H>>) => {
    const [first] = results
    if (first === undefined || !("ended" in first)) return Effect.succeed(results)
    return Effect.as(idleUntilItem({ awaitItem, base }, first.ended.id), results)
  }
  const operation = undoneOnFailure(base, requeue)
  return {
    take: (wanted, found) =>
      Effect.flatMap(Sessions.current(base.store), (session) => {
        const read = (tx: TxView, count: number): ReadonlyArray<TakeResult<H>> => {
          if (keys !== undefined) tx.prefetch([session.existsKey, ...keys], [])
          // A session that was lost in an outage stays in the store until another process removes it.
          return Sessions.exists(tx, session) && !session.isLost() ? take(tx, count, session) : [{ ended: session }]
        }
        const request = { base, label: "process.take", wanted, found, read, reserver, operation, requeue }
        return Effect.flatMap(competingTake<TakeResult<H>>(request), idleIfEnded)
      }),
    requeue
  }
}

/** Returns the take of a queue or a job queue. Its callers share their commits. */
export const takeFrom = <H extends LeasedItem>(
  provider: ItemProvider<H>,
  handlers: LeasedHandlers<H>
): Effect.Effect<H, StoreError, any> => {
  const { takeOne } = new GroupTakes(provider.base, groupTakeSourceOf(provider))
  const take: Effect.Effect<H, StoreError, any> = Effect.flatMap(
    retryEachTransaction(provider.base.store, takeOne),
    (taken) => (isHeld(taken) ? Effect.succeed(taken) : Effect.andThen(handlers.handleMissing(taken), take))
  )
  return take
}

const isDropped = (error: StoreError): boolean => hasCode(error, "Dropped")

/**
 * A drop of the collection removes leased items, too. So `Dropped` at the end of a lease is not a failure, and only
 * means that the item is gone.
 */
const unlessDropped = (end: Effect.Effect<boolean, StoreError, any>) =>
  Effect.catchIf(end, isDropped, () => Effect.succeed(false))

/** The minimum time between two warnings about items that this process cannot read, in milliseconds. */
const unreadableIntervalMillis = 10_000

/** Runs handlers with the items of one collection. */
export class LeasedHandlers<H extends LeasedItem> {
  private readonly provider: Pick<ItemProvider<H>, "base" | "label">

  /** When this process last warned about an item that it cannot read. */
  private warnedMillis = Number.NEGATIVE_INFINITY

  constructor(provider: Pick<ItemProvider<H>, "base" | "label">) {
    this.provider = provider
  }

  private take(take: Take<H>, restore: Restore): Effect.Effect<H, StoreError, any> {
    return Effect.withFiber((fiber) => {
      const refused =
        refuseInTransaction(fiber, "`process` or `takeLeased`", takeInstead) ?? refuseInWorkflow(fiber, "a leased item")
      if (refused !== undefined) return refused
      // The commit's outcome may have arrived only after the session's lease was lost. The cleanup of that session then
      // requeues the item, so take another one.
      return Effect.flatMap(take(restore), (held) =>
        held.session.isLost() ? this.take(take, restore) : Effect.succeed(held)
      )
    })
  }

  /**
   * Called if a take has returned no item. Opens a new session or logs a warning, as needed. The caller then takes
   * again.
   */
  handleMissing(taken: Unreadable | Prepared | SessionEnded): Effect.Effect<void, StoreError, any> {
    const { base, label } = this.provider
    if ("isPrepared" in taken) return Effect.void
    // The session has ended. `renew` makes the next take use a new session, unless another fiber has replaced it
    // already.
    if ("ended" in taken) return Sessions.renew(base.store, taken.ended)
    return Effect.flatMap(Effect.all([Clock.Clock, base.store]), ([clock, { engine }]) => {
      const now = monotonicMillis(clock)
      if (now - this.warnedMillis < unreadableIntervalMillis) return Effect.void
      this.warnedMillis = now
      engine.reporter?.tally("unreadable", base.name).call(Cause.die(taken.why))
      return Effect.logWarning(
        `${label}: this process cannot read ${taken.unreadable}, and perhaps others, and leaves them for a process that can. ${taken.why}`
      )
    })
  }

  /**
   * Takes an item, runs `handler` with it, and returns the handler's result. `end` acknowledges or requeues the item,
   * and returns `false` if the item no longer belongs to this handler.
   *
   * If the lease was lost, the item is delivered again. Unless the handler has failed for a reason of its own, this
   * then takes another item and runs the handler again.
   */
  handle<B, E, R>(
    take: Take<H>,
    handler: (held: H) => Effect.Effect<B, E, R>,
    end: EndDelivery<H, B, E>,
    { aroundRun = (_, run) => run, graceMillis, refusalOf }: HandleOptions<H>
  ): Effect.Effect<B, E | StoreError, any> {
    return Effect.uninterruptibleMask((restore) => {
      const next: Effect.Effect<B, E | StoreError, any> = Effect.flatMap(this.take(take, restore), (held) =>
        Effect.flatMap(
          exitWithinGrace(
            aroundRun(held, runWhileLeased(held, handler)),
            graceMillis,
            restore,
            () => `${this.provider.label}: ${held.label}`
          ),
          (exit) =>
            Effect.flatMap(failIfInterruptedByItself(held, exit, restore), (ended) =>
              Effect.flatMap(
                this.finish(held, ended, end, restore),
                (isFinal): Effect.Effect<B, E | StoreError, any> => {
                  const refusal = refusalOf?.(held)
                  return refusal === undefined ? (isFinal ? exit : next) : Effect.fail(refusal)
                }
              )
            )
        )
      )
      return next
    })
  }

  /** Returns a handler that gets its `done`, and is counted in reports. */
  private counted<B, E, R>(handler: (held: H, done: Done) => Effect.Effect<B, E, R>, { describe, remove }: Leasing<H>) {
    const { base } = this.provider
    return (held: H) =>
      Effect.flatMap(base.store, (store) =>
        countedHandler(base, () =>
          asHandler(handler(held, this.doneOf(held, remove, store)), deliveryAnnotations(base.name, describe(held)))
        )
      )
  }

  /** Implements `worker`. */
  worker(
    leasing: Leasing<H>,
    handler: (held: H, done: Done) => Effect.Effect<unknown, unknown, any>,
    { workOf, ...worker }: Omit<ItemWorker<H>, "describe" | "itemOf"> & { readonly workOf: (held: H) => unknown }
  ): Effect.Effect<never, StoreError, any> {
    const { batch, describe, end, take } = leasing
    const leasesOf = (batches: SlotBatches<H>, { engine }: StoreShape): SlotLeases<H, unknown> => ({
      prefetcherOf: canGiveBackIn(engine) ? () => this.prefetcherOf(batches, engine) : undefined,
      take: (restore, previous) =>
        Effect.flatMap(
          Effect.suspend(() => batches.take(restore, previous)),
          (next) => {
            // This take may have waited, so its item is no sign of a backlog.
            const alone = Effect.map(this.take(take, restore), (held) => Object.assign(held, { mayPrefetch: false }))
            if (next === undefined) return alone
            if (!isHeld(next)) return Effect.andThen(this.handleMissing(next), alone)
            if (!next.session.isLost()) return Effect.succeed(next)
            // The cleanup of that session would count a delivery.
            return Effect.andThen(releaseInBackground(this.provider.base.store, batches.cancel([next])), alone)
          }
        ),
      end: (held, exit) =>
        Effect.withFiber((fiber) => {
          const alone = held.lateRemoval ?? end(held, exit, true)
          const commit =
            Exit.isSuccess(exit) && held.lateRemoval === undefined ? batches.join(fiber, held, alone) : alone
          if (held.state === "done") return Effect.void
          held.state = "ended"
          const ended = trackedEnd(this.provider.base.store, held.session, unlessDropped(commit), "item")
          return Effect.ignore(this.end(held, exit, () => ended))
        })
    })
    const run = this.counted(handler, leasing)
    const { base } = this.provider
    const itemOf: ItemWorker<H>["itemOf"] = (held) => ({
      value: workOf(held),
      standing: held.standing,
      bury: (cause) => {
        // A reset, or an earlier try whose outcome was unknown, may have ended the delivery.
        const isHeld = base.operation("onDead", (tx) => batch.keysOf(held).every((key) => tx.get(key) !== undefined))
        const ended = Effect.flatMap(isHeld, (is) => (is ? end(held, Exit.failCause(cause), true) : Effect.succeed(is)))
        return buryIn(base, ended)
      }
    })
    return Effect.flatMap(base.store, (store) =>
      runStoreWorker(this.provider, leasesOf(new SlotBatches(base, batch), store), run, { ...worker, describe, itemOf })
    )
  }

  private prefetcherOf(batches: SlotBatches<H>, engine: StoreShape["engine"]): Prefetcher<H> {
    const { name, store } = this.provider.base
    return {
      owner: engine,
      name,
      grace: engine.grace,
      take: (count) =>
        Effect.flatMap(batches.prefetch(engine, count), (taken) => {
          const unreadable = taken.find((each): each is Unreadable => each !== undefined && !isHeld(each))
          const items = taken.filter((each) => each !== undefined && isHeld(each))
          return Effect.as(unreadable ? Effect.ignore(this.handleMissing(unreadable)) : Effect.void, items)
        }),
      giveBack: (items) => Effect.ignore(releaseAndConfirm(store, batches.cancel(items), identity))
    }
  }

  /** Implements `process`. */
  process<B, E, R>(
    leasing: Leasing<H>,
    handler: (held: H, done: Done) => Effect.Effect<B, E, R>,
    options: GraceOptions | undefined
  ): Effect.Effect<B, E | StoreError, any> {
    const { end, take } = leasing
    const run = this.counted(handler, leasing)
    return withGraceOf(options, (graceMillis) =>
      this.handle(take, run, (held, exit) => end(held, exit, graceMillis !== undefined), { graceMillis })
    )
  }

  /**
   * Implements `takeLeased`: holds an item until the scope closes. A scope that succeeds without `done` is a failed
   * delivery. Reports count the time until the scope closes, or until `done`, as the duration of a handler.
   */
  scoped({ end, remove, take }: Leasing<H>): Effect.Effect<{ readonly held: H; readonly done: Done }, StoreError, any> {
    const { base, label } = this.provider
    return Effect.uninterruptibleMask((restore) =>
      Effect.gen({ self: this }, function* () {
        const held = yield* this.take(take, restore)
        const count = beginHandler(yield* Effect.context(), base)
        const store: StoreShape = yield* base.store
        yield* Effect.addFinalizer((scopeExit) => {
          if (held.state === "done") return Effect.void
          const exit = Exit.isSuccess(scopeExit) ? closedWithoutDone : scopeExit
          count?.(exit)
          const finished = Effect.ignore(this.finish(held, exit, () => end(held, exit, false), restore))
          const isWithoutDone = Exit.isSuccess(scopeExit) && held.lateRemoval === undefined
          return isWithoutDone ? Effect.andThen(finished, warnWithoutDone(store.engine, label)) : finished
        })
        return { held, done: this.doneOf(held, remove, store, count) }
      })
    )
  }

  /** Returns the `done` of an item. It joins the caller's transaction, so the item counts as done only at the commit. */
  private doneOf(
    held: H,
    remove: Leasing<H>["remove"],
    store: StoreShape,
    count?: (exit: Exit.Exit<void>) => void
  ): Done {
    return Effect.suspend(() => {
      const { base } = this.provider
      const { session } = held
      const label = `${this.provider.label}: ${held.label}`
      const noteDone = Effect.sync(() => {
        if (held.state === undefined) count?.(Exit.void)
        held.state = "done"
      })
      const removal = base.operation("done", (tx) => {
        if (held.state !== undefined) throw leaseEndedError(label)
        if (!Sessions.exists(tx, session)) throw leaseLostError(label)
        if (remove(tx, held)) return tx.onCommit({ effect: noteDone })
        // A store in a new epoch may have lost the take. Otherwise this transaction has called `done` before.
        throw session.isOutdated() ? leaseLostError(label) : leaseEndedError(label)
      })
      // Like any acknowledgement, `done` is allowed in a process that `migrate` has fenced off. A user's transaction
      // around `done` is not allowed there.
      const release = Effect.catchIf(
        retryEachTransaction(base.store, Effect.provideService(removal, IsReleasing, true)),
        isDropped,
        // After a drop, no cell is left that could make a second `done` fail. So a transaction around `done` fails, or
        // its work could be committed twice.
        (error) => Effect.withFiber(({ context }) => (isInTransaction(context) ? Effect.fail(error) : noteDone))
      )
      const removeLater = Effect.withFiber(({ context }) => {
        if (isInTransaction(context)) return Effect.void
        held.lateRemoval = base.operation("done", (tx) => {
          const isOpen = Sessions.exists(tx, session)
          if (isOpen) remove(tx, held)
          return isOpen
        })
        return Effect.void
      })
      // The handler may provide another store, such as a tenant's. The cast is right, because `remove` needs no service.
      return Effect.provideService(
        Effect.onInterrupt(release, () => removeLater),
        base.store,
        store
      ) as Done
    })
  }

  /**
   * Like the method `end`, but after a success it waits until the store has confirmed that the item is gone, because
   * the caller relies on that. Returns `false` if the handler has succeeded, but the item will be delivered again.
   */
  private finish<B, E>(
    held: H,
    exit: Exit.Exit<B, E>,
    end: EndDelivery<H, B, E>,
    restore: (wait: Effect.Effect<boolean, StoreError, any>) => typeof wait
  ): Effect.Effect<boolean, StoreError, any> {
    if (held.state === "done") return Effect.succeed(!(held.session.isLost() && isCausedByLeaseLoss(exit)))
    held.state = "ended"
    if (Exit.isFailure(exit)) return this.end(held, exit, () => held.lateRemoval ?? end(held, exit))
    return Effect.flatMap(
      releaseAndConfirm(this.provider.base.store, unlessDropped(end(held, exit)), restore),
      (isStillLeased) => (isStillLeased ? Effect.succeed(true) : restore(this.warnOfLostItem(held)))
    )
  }

  /**
   * Acknowledges or requeues an item after its handler has ended. If the store does not respond, that continues in the
   * background, so that the item does not stay in flight.
   *
   * Returns `false` if the handler's run does not count, because the lease is known to be lost: the handler has either
   * succeeded in vain, or has ended because of that loss. Otherwise returns `true`. That does not mean that the store has
   * confirmed anything.
   */
  end<B, E>(held: H, exit: Exit.Exit<B, E>, end: EndDelivery<H, B, E>): Effect.Effect<boolean, StoreError, any> {
    if (held.session.isLost() && Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause))
      return Effect.as(this.warnOfLostItem(held), false)
    let isStillLeased = true
    const endDelivery = Effect.map(end(held, exit), (wasLeased) => void (isStillLeased = wasLeased))
    return Effect.flatMap(releaseInBackground(this.provider.base.store, endDelivery), () =>
      isStillLeased
        ? Effect.succeed(true)
        : Effect.map(
            this.warnOfLostItem(held),
            (isRemoved) => isRemoved || (Exit.isFailure(exit) && !isCausedByLeaseLoss(exit))
          )
    )
  }

  /**
   * Warns that an item no longer belonged to its handler when the handler ended. Returns `true` if the item was removed
   * meanwhile, and `false` if it will be delivered again.
   */
  private warnOfLostItem({ label, session, sinceMillis }: H): Effect.Effect<boolean, StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const { base } = this.provider
      const { engine }: StoreShape = yield* base.store
      // A tenant's removal begins a new epoch, and then closes the store. It is meant to end all handlers.
      const isOfRemovedTenant = Operation.make(base.store, "process.tenant", (tx) => saysRemoved(tx.get(restoreMarker)))
      if (
        (engine.isClosed || session.isOutdated()) &&
        (yield* Effect.catch(isOfRemovedTenant, (error) => Effect.succeed(isNoSuchTenant(error))))
      )
        return false
      if (engine.isClosing) {
        yield* Effect.logWarning(
          `${this.provider.label}: the store was closed while the handler of ${label} ran. The handler was interrupted, and ${label} will be delivered again. Stop all workers before the Layer of the store closes`
        )
        return false
      }
      // If the session is intact, the item itself must have been removed. The store alone can't tell, because a lost
      // session stays there until another process removes it.
      if (
        !session.isLost() &&
        (yield* retryWhole(
          base.store,
          Operation.make(base.store, "process.session", (tx) => Sessions.exists(tx, session))
        ))
      ) {
        yield* Effect.logWarning(
          `${this.provider.label}: ${label} was removed while its handler ran. What the handler did is not acknowledged`
        )
        return true
      }
      if (session.isOutdated()) {
        yield* Effect.logWarning(
          `${this.provider.label}: the store began a new epoch while the handler of ${label} ran, as after a move, a restore or a loss of commits. What the handler did is not acknowledged, and ${label} will be delivered again if the store still has it`
        )
        return false
      }
      const millis = (yield* base.now) - sinceMillis
      const blockedMillis = Math.round(yield* session.longestBlock)
      yield* Effect.logWarning(
        `${this.provider.label}: the handler of ${label} ran for ${millis} ms and lost its lease of ${session.leaseMillis} ms. ` +
          `What it did is not acknowledged, and ${label} will be delivered again. ` +
          (blockedMillis > session.leaseMillis / 4
            ? `The event loop of this process was blocked for ${blockedMillis} ms. Split long computations, move them to a worker thread, or set a longer Sessions.Lease`
            : "The store did not acknowledge a heartbeat in time. If this happens often, set a longer Sessions.Lease")
      )
      return false
    })
  }
}
