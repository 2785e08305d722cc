/**
 * Lets fibers of one process that take items from the same collection share commits. The first fiber takes for all that
 * wait, in one transaction. Each fiber gets its item in the order of arrival. Then the next waiting fiber takes.
 *
 * Interruption loses no item. If the first fiber is interrupted, its items are requeued. An item for another
 * interrupted fiber goes to the next one that waits, or is requeued.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import type { StoreError } from "../../backend/StoreError.ts"
import { WaitList } from "../../core/WaitList.ts"
import { isInTransaction } from "./runTransaction.ts"
import type { Engine } from "../engine/Engine.ts"
import { Attempt } from "./Attempt.ts"
import type { TxView } from "./TxView.ts"
import { eventually } from "./eventually.ts"
import { fencesOf } from "./LockFences.ts"
import type { StoreKey, StoreShape } from "../engine/StoreKey.ts"
import { weftVersion } from "../../backend/copies.ts"
import { isSameClock } from "../engine/timers.ts"

/** Number of fibers that one transaction takes for at most. */
const maxGroupFibers = 1_024

/** What this module needs of a `Collection`. */
interface Base {
  readonly mayNeedEffect: boolean
  readonly store: StoreKey<any>
}

/** The collection to take from. */
export interface Source<A> {
  /**
   * One transaction. Takes an item for each of `wanted()` fibers as far as there are any, and waits for the first one.
   * Each attempt calls `wanted` again, and reports to `found` how many items it takes.
   */
  readonly take: (
    wanted: () => number,
    found: (count: number) => void
  ) => Effect.Effect<ReadonlyArray<A>, StoreError, any>
  /** Requeues items that nobody waits for any more. The store is provided. */
  readonly requeue: (items: ReadonlyArray<A>) => Effect.Effect<unknown, StoreError, any>
}

type TakeResult<A> = Exit.Exit<ReadonlyArray<A>, StoreError> | "first"

export class GroupTake<A> {
  private readonly shape: StoreShape
  private readonly store: StoreKey<any>
  private readonly waiting = new WaitList<(result: TakeResult<A>) => void>()
  private isTaking = false
  /** Whether the last commit took for several fibers. */
  private wasGroup = false
  /** Number of fibers that the next transaction takes for at most. Fewer after items that were too large together. */
  private maxFibers = maxGroupFibers
  /** Number of items that the commit in flight takes. */
  private taken = 0
  /** Number of fibers that it takes for. */
  private fibers = 0
  /** Callbacks of fibers that were interrupted while an item was being taken for them. */
  private interrupted: Array<() => void> = []

  constructor(shape: StoreShape, store: StoreKey<any>) {
    this.shape = shape
    this.store = store
  }

  /** Whether no fiber takes or waits here. */
  get isIdle(): boolean {
    return !this.isTaking
  }

  /** The result is for one fiber, and runs once. */
  take(source: Source<A>): Effect.Effect<A, StoreError, any> {
    let isFirst = false
    const taking = Effect.suspend((): Effect.Effect<ReadonlyArray<A>, StoreError, any> => {
      if (this.isTaking) {
        return Effect.flatMap(this.waitForTurn, (result) => {
          if (result !== "first") return result
          isFirst = true
          return this.takeForAll(source)
        })
      }
      this.isTaking = isFirst = true
      return this.takeForAll(source)
    })
    // Installed before the fiber becomes the first, so that the next one goes on however this one ends.
    const ended = Effect.onExitPrimitive(taking, (exit) => {
      if (isFirst) this.handleExit(exit, source)
      return undefined
    })
    return Effect.map(ended, (items) => items[0]!)
  }

  private readonly waitForTurn: Effect.Effect<TakeResult<A>> = Effect.callback((resume) => {
    const position = this.waiting.push((result) => resume(Exit.succeed(result)))
    return Effect.suspend(() => {
      // The first item is for the fiber that takes.
      const isTakenFor = this.waiting.isAmongFirst(position, this.taken - 1)
      this.waiting.remove(position)
      return isTakenFor ? this.allDelivered : Effect.void
    })
  })

  /** Waits until everything that was taken has reached a fiber or is back. */
  private readonly allDelivered: Effect.Effect<void> = Effect.callback((resume) => {
    this.interrupted.push(() => resume(Effect.void))
  })

  private takeForAll(source: Source<A>): Effect.Effect<ReadonlyArray<A>, StoreError, any> {
    const wanted = (): number => {
      // An earlier attempt's items were not taken.
      this.taken = 0
      if (this.interrupted.length > 0) queueMicrotask(() => this.taken === 0 && this.notifyInterrupted())
      return (this.fibers = Math.min(this.maxFibers, 1 + this.waiting.length))
    }
    this.fibers = 0
    const taking = Effect.catch(
      source.take(wanted, (count) => void (this.taken = count)),
      (error): Effect.Effect<ReadonlyArray<A>, StoreError, any> => {
        // If it has found no items, these were too large for one response of the store.
        const count = this.taken === 0 ? this.fibers : this.taken
        if (error.reason._tag !== "LimitExceeded" || count < 2) return Effect.fail(error)
        this.maxFibers = Math.floor(count / 2)
        return this.takeForAll(source)
      }
    )
    // If several fibers took together before, the others arrive within this turn of the event loop.
    return this.wasGroup && this.waiting.length === 0 ? Effect.andThen(Effect.yieldNow, taking) : taking
  }

  private handleExit(exit: Exit.Exit<ReadonlyArray<A>, StoreError>, source: Source<A>): void {
    this.wasGroup = this.taken > 1
    if (this.taken === this.maxFibers && this.maxFibers < maxGroupFibers) this.maxFibers++
    if (this.waiting.length === 0 && this.taken <= 1) this.startNext()
    // Runs after the first fiber has continued with its item.
    else queueMicrotask(() => this.distribute(exit, source))
  }

  private distribute(exit: Exit.Exit<ReadonlyArray<A>, StoreError>, { requeue }: Source<A>): void {
    if (Exit.isFailure(exit) && isOfStore(exit)) for (const notify of this.waiting.shiftAll()) notify(exit)
    const items = Exit.isSuccess(exit) ? exit.value : []
    let next = 1
    while (next < items.length && this.waiting.length > 0) this.waiting.shift()!(Exit.succeed([items[next++]!]))
    if (next >= items.length) return this.startNext()
    const { engine } = this.shape
    const requeueItems = Effect.provideService(requeue(items.slice(next)), this.store, this.shape)
    // It needs nothing but the store.
    const requeueEventually = eventually(engine, requeueItems as Effect.Effect<unknown, StoreError>, Context.empty())
    engine.fork(
      Effect.ensuring(
        requeueEventually,
        Effect.sync(() => this.startNext())
      )
    )
  }

  /** Lets the next fiber of the wait queue go on. */
  private startNext(): void {
    this.taken = 0
    const first = this.waiting.shift()
    this.isTaking = first !== undefined
    first?.("first")
    // They may come back at once, because the wait queue has a first one again.
    this.notifyInterrupted()
  }

  private notifyInterrupted(): void {
    for (const notify of this.interrupted.splice(0)) notify()
  }
}

/** Whether a failure is an error of the store, which all fibers would get. */
const isOfStore = (exit: Exit.Failure<unknown, StoreError>): boolean => {
  const error = Exit.findErrorOption(exit)
  return error._tag === "Some" && ["Unavailable", "Overloaded", "CommitUnknown"].includes(error.value.reason._tag)
}

/** Takes from a collection, together with other fibers where possible. */
export class GroupTakes<A> {
  private readonly byEngine = new WeakMap<Engine, GroupTake<A>>()
  private readonly base: Base
  private readonly source: Source<A>

  constructor(base: Base, source: Source<A>) {
    this.base = base
    this.source = source
  }

  /** Takes one item. Waits until there is one. */
  readonly takeOne: Effect.Effect<A, StoreError, any> = Effect.withFiber((fiber) => {
    const group = this.groupOf(fiber)
    if (group !== undefined) return group.take(this.source)
    return Effect.map(this.source.take(oneItem, ignored), (items) => items[0]!)
  })

  private groupOf(fiber: Fiber.Fiber<any, any>): GroupTake<A> | undefined {
    const shape = shapeOf(fiber, this.base)
    if (shape === undefined) return undefined
    let group = this.byEngine.get(shape.engine)
    if (group === undefined) this.byEngine.set(shape.engine, (group = new GroupTake(shape, this.base.store)))
    return group
  }
}

/**
 * Returns the store in which a fiber can share commits. `undefined` inside a transaction, under a lock, with another
 * clock than the store's, if a commit is one step of the fiber, if values are decoded by effects, or after the store was
 * closed.
 */
export const shapeOf = ({ context }: Fiber.Fiber<any, any>, { mayNeedEffect, store }: Base): StoreShape | undefined => {
  const shape: StoreShape = Context.getUnsafe(context, store)
  const { engine } = shape
  if (engine.weftVersion !== weftVersion) return undefined
  if (engine.sync !== undefined || mayNeedEffect || engine.isClosed) return undefined
  if (isInTransaction(context) || fencesOf(context, engine).length > 0) return undefined
  if (engine.backend.external?.refuseWrite(context) !== undefined) return undefined
  return isSameClock(Context.get(context, Clock.Clock), engine.clock) ? shape : undefined
}

/** Whether the attempt follows a conflict, and another process has caused one. */
export const hasLostToOtherProcess = (tx: TxView): boolean =>
  Attempt.is(tx) && tx.transaction.reason === "conflict" && tx.transaction.conflicts!.foreign > 0

const oneItem = () => 1
const ignored = () => {}
