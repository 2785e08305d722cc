/**
 * Runs the work on a map's indexes, such as a build, in fibers of the engine. `MapIndexes.ts` has one instance for each
 * store.
 *
 * If the work ran in the fiber of a request, the request's time limit would end it, and each later request would begin
 * it again. So requests only wait for the work.
 */
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { unavailable } from "../../../../backend/errors.ts"
import type { StoreError } from "../../../../backend/StoreError.ts"
import { inBackground } from "../../../../backend/time/timers.ts"
import { AwaitedBy } from "../../../../stm/contention/inheritance.ts"
import type { Engine } from "../../../../stm/engine/Engine.ts"
import type { StoreKey } from "../../../../stm/engine/StoreKey.ts"
import { retryEachTransaction } from "../../../../stm/context/outageRetries.ts"
import type { Work } from "./indexPass.ts"
import { callerContext, StartedBy } from "../../../../stm/interop/settings.ts"

/** A cleanup task begins after this time, so that the request which has caused it comes first. */
const cleanupDelayMillis = 100

export class BackgroundWork {
  private readonly engine: Engine
  private readonly store: StoreKey<any>
  /** The result of each running task that `join` has started, by its name. */
  private readonly results = new Map<string, Deferred.Deferred<any, StoreError>>()
  /** The running cleanup tasks by name. The value is `true` if the task must run once more. */
  private readonly cleanupTasks = new Map<string, boolean>()
  /**
   * The callers that wait in `join`, for priority inheritance: a transaction with priority must not block the work that
   * it waits for. One task may wait for another, so each task inherits the priority of all callers.
   */
  private readonly callers = new Set<{ readonly awaitedBy: AwaitedBy }>()
  private readonly awaitedBy: AwaitedBy = () => [...this.callers].flatMap(({ awaitedBy }) => awaitedBy())

  constructor(engine: Engine, store: StoreKey<any>) {
    this.engine = engine
    this.store = store
  }

  /** The work also knows its caller, so that it builds no index with the default of a setting that the caller has. */
  private withStore<A, E>(work: Effect.Effect<A, E, any>): Effect.Effect<A, E> {
    const shape = { capabilities: this.engine.backend.capabilities, engine: this.engine }
    const forCaller = Effect.provideService(work, StartedBy, callerContext())
    // The cast is right: an indexed map needs no service but the store.
    return Effect.provideService(forCaller, this.store, shape) as Effect.Effect<A, E>
  }

  /** Starts work, unless work of this name is running, and waits for the result. An interruption ends only the wait. */
  join<A>(name: string, work: Work<A>): Effect.Effect<A, StoreError> {
    const wait = Effect.suspend(() => Deferred.await(this.results.get(name) ?? this.start(name, work)))
    return Effect.flatMap(AwaitedBy, (awaitedBy) => {
      if (awaitedBy === this.awaitedBy) return wait
      const caller = { awaitedBy }
      const enter = Effect.sync(() => {
        this.callers.add(caller)
        // This caller's priority may already have blocked the work.
        this.engine.localPriority.wakeBlocked()
      })
      const leave = Effect.sync(() => this.callers.delete(caller))
      return Effect.ensuring(Effect.andThen(enter, wait), leave)
    })
  }

  private start<A>(name: string, work: Work<A>): Deferred.Deferred<A, StoreError> {
    const engine = this.engine
    const result = Deferred.makeUnsafe<A, StoreError>()
    this.results.set(name, result)
    const end = (exit: Exit.Exit<A, StoreError>) => {
      this.results.delete(name)
      return Deferred.done(result, Exit.hasInterrupts(exit) ? Exit.fail(engine.closedError()) : exit)
    }
    const run = Effect.andThen(Effect.yieldNow, Effect.mapError(this.withStore(work), withoutCommitId))
    engine.forkWith(Context.add(engine.context, AwaitedBy, this.awaitedBy), Effect.exit(Effect.onExit(run, end)))
    return result
  }

  /**
   * Starts a cleanup task. No caller waits for it, and it retries in outages. If it is running, it runs again
   * afterwards.
   */
  schedule(name: string, work: Work<unknown>): void {
    const cleanupTasks = this.cleanupTasks
    const isRunning = cleanupTasks.has(name)
    cleanupTasks.set(name, true)
    if (isRunning) return
    const once = Effect.ignore(retryEachTransaction(this.store, work))
    const run = Effect.gen(function* () {
      while (cleanupTasks.get(name) === true) {
        yield* Effect.sleep(cleanupDelayMillis)
        cleanupTasks.set(name, false)
        yield* once
      }
      cleanupTasks.delete(name)
    })
    this.engine.fork(inBackground(this.withStore(run)))
  }
}

/**
 * Replaces the `CommitUnknown` of a step of a build. A caller that got this error would believe that its own write may
 * have committed.
 */
const withoutCommitId = (error: StoreError): StoreError =>
  error.reason._tag === "CommitUnknown"
    ? unavailable("The store did not respond while an index was being built. Nothing was written. Try again", {
        cause: error
      })
    : error
