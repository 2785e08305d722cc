/**
 * A circuit breaker for a partition. It detects that the partition is down, so that its calls are refused immediately,
 * and the frames of live queries omit it. Otherwise these calls would use up their clients' concurrency limits, and
 * each frame would wait for the partition again.
 *
 * A server may have hundreds of partitions. So unlike `storeWatch.ts`, this breaker has no timer while it is idle. It
 * probes only when a call or a frame is slow or has failed, and periodically while live queries read the partition. A
 * partition is *down* once a probe has failed, or has had no response for `checksPerSilence` intervals of
 * `checkMillis`. It is up again when a probe gets a response.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Scope from "effect/Scope"
import { checksPerSilence, type Timeouts } from "@weft/domain/core/sessions/Timeouts"
import { isStoreFailure, unavailable } from "@weft/domain/internal/errors"
import { Store, type StoreShape } from "@weft/domain/Store"
import { StoreError } from "@weft/domain/StoreError"
import type { PartitionRef } from "../../collections/Kind.ts"
import { servicesOf } from "../partitions/partitionOf.ts"
import { presentOf } from "./presentOf.ts"

/** Whether an error may mean that a store is gone. `Overloaded` does not, because the store has responded. */
const isSuspect = (error: unknown): error is StoreError =>
  StoreError.is(error) && isStoreFailure(error) && error.reason._tag !== "Overloaded"

/** The caller's permission may not be checked yet, so this names neither the partition nor the cause. */
const partitionDownError = unavailable(
  "The partition of this call is not responding. Nothing was changed. Try again later, and check that its store is running and reachable from the server",
  { code: "PartitionDown" }
)

/**
 * How often a partition with live queries is probed, in milliseconds. A stream of changes is silent both when idle and
 * in an outage. So without probes, the queries' results would count as current for as long as nobody calls.
 */
const liveQueryProbeMillis = 5000

export class PartitionWatch {
  /** Names the store in the limits of the server (`Workload.ts`). */
  readonly key: string
  /** Reads the store's current version, including the commits made through other servers. */
  private readonly probe: Effect.Effect<unknown, unknown>
  private readonly owner: PartitionWatches
  private readonly down = Latch.makeUnsafe()
  private readonly up = Latch.makeUnsafe(true)
  /** Closed from the start of probing until the partition is known to be up or down. */
  private readonly probeSettled = Latch.makeUnsafe(true)
  /** Starts probing if a call is slow. Only one call at a time has a timer. */
  private slowCallTimer: Fiber.Fiber<void> | undefined
  private liveQueryCount = 0
  /** Probes periodically while the partition has live queries. */
  private periodicProbing: Fiber.Fiber<void> | undefined

  constructor(key: string, store: Effect.Effect<StoreShape, StoreError>, owner: PartitionWatches) {
    this.key = key
    this.probe = Effect.flatMap(store, (opened) => presentOf(opened)(-1, true))
    this.owner = owner
  }

  get isDown(): boolean {
    return this.down.isOpen()
  }

  get untilUp(): Effect.Effect<void> {
    return this.up.await
  }

  /** Counts a live query that starts or stops following the partition. */
  countQuery(change: 1 | -1): void {
    this.liveQueryCount += change
    if (this.liveQueryCount > 0)
      this.periodicProbing ??= this.owner.fork(Effect.forever(Effect.delay(this.startProbing, liveQueryProbeMillis)))
    else {
      this.periodicProbing?.interruptUnsafe()
      this.periodicProbing = undefined
    }
  }

  /**
   * Refuses a call while the partition is down. A call that has begun is interrupted only if it `isRead`, because any
   * other may commit.
   */
  call<A, E, R>(call: Effect.Effect<A, E, R>, isRead = false): Effect.Effect<A, E | StoreError, R> {
    const probingIfSlow = Effect.suspend(() => {
      if (this.slowCallTimer !== undefined) return call
      const slowCallTimer = (this.slowCallTimer = this.owner.fork(
        Effect.delay(this.startProbing, this.owner.timeouts.checkMillis)
      ))
      slowCallTimer.addObserver(() => (this.slowCallTimer = undefined))
      return Effect.onExitPrimitive(call, () => void slowCallTimer.interruptUnsafe())
    })
    const withClientErrors = Effect.catch(probingIfSlow, (error) =>
      Effect.flatMap(isSuspect(error) ? Effect.andThen(this.startProbing, this.probeSettled.await) : Effect.void, () =>
        Effect.fail(StoreError.is(error) ? this.toClientError(error) : error)
      )
    )
    const abortable = isRead
      ? Effect.raceFirst(withClientErrors, Effect.andThen(this.down.await, Effect.fail(partitionDownError)))
      : withClientErrors
    return Effect.suspend(() => (this.isDown ? Effect.fail(partitionDownError) : abortable))
  }

  /**
   * Marks an outage error with the code `PartitionDown`. That is needed even while probes succeed, because a partition
   * that is full or flapping still fails calls. After a plain `Unavailable`, a client would fail over, and hold back
   * its later calls of the same server function in all partitions.
   */
  private toClientError(error: StoreError): StoreError {
    const { reason } = error
    if (this.isDown) return isOutageWithoutEffect(error) ? partitionDownError : error
    return reason._tag === "Unavailable" && reason.code === undefined
      ? unavailable(reason.message, { code: "PartitionDown" })
      : error
  }

  /** Runs short reads, and probes while they are slow. Interrupts them, and fails, if the partition is down. */
  read<A, R>(reads: Effect.Effect<A, StoreError, R>): Effect.Effect<A, StoreError, R> {
    const probingOnFailure = Effect.tapError(reads, (error) => (isSuspect(error) ? this.startProbing : Effect.void))
    const probeWhileSlow = Effect.forever(Effect.delay(this.startProbing, this.owner.timeouts.checkMillis))
    const abortable = Effect.andThen(Effect.raceFirst(this.down.await, probeWhileSlow), Effect.fail(partitionDownError))
    return Effect.suspend(() =>
      this.isDown ? Effect.fail(partitionDownError) : Effect.raceFirst(probingOnFailure, abortable)
    )
  }

  /** Begins to probe until the partition responds, unless it is probing already. */
  private readonly startProbing: Effect.Effect<void> = Effect.sync(() => {
    if (this.isDown || !this.probeSettled.closeUnsafe()) return
    const { backoffMillis, checkMillis, connectMillis } = this.owner.timeouts
    const noteDown = Effect.sync(() => this.setDown(true))
    const probeUntilResponse: Effect.Effect<void> = Effect.catchCause(
      Effect.asVoid(Effect.timeout(this.probe, connectMillis)),
      (cause) =>
        isSuspect(Cause.squash(cause)) || Cause.isTimeoutError(Cause.squash(cause))
          ? Effect.andThen(noteDown, Effect.delay(probeUntilResponse, backoffMillis))
          : Effect.void
    )
    const markDownAfterTimeout = Effect.andThen(
      Effect.replicateEffect(Effect.sleep(checkMillis), checksPerSilence),
      noteDown
    )
    this.owner.fork(
      Effect.map(Effect.raceFirst(probeUntilResponse, Effect.andThen(markDownAfterTimeout, Effect.never)), () =>
        this.setDown(false)
      )
    )
  })

  private setDown(isDown: boolean): void {
    const [from, to] = isDown ? [this.up, this.down] : [this.down, this.up]
    const hasChanged = from.closeUnsafe()
    to.openUnsafe()
    this.probeSettled.openUnsafe()
    if (hasChanged) this.owner.onChange()
  }
}

/** Whether a call has failed without an effect, for a reason that an outage explains. */
const isOutageWithoutEffect = (error: StoreError): boolean => isStoreFailure(error) && !error.mayHaveTakenEffect

/** The circuit breakers of one server. */
export class PartitionWatches {
  readonly timeouts: Timeouts
  /** Called when a partition has gone down or has come back. */
  onChange = (): void => {}
  private readonly context: Context.Context<Scope.Scope>
  private readonly byPartitionSet = new WeakMap<object, Array<PartitionWatch>>()
  private readonly byStore = new WeakMap<StoreShape, PartitionWatch>()

  /** The probes end with the scope of `context`. */
  constructor(context: Context.Context<Scope.Scope>, timeouts: Timeouts) {
    this.context = context
    this.timeouts = timeouts
  }

  /**
   * Returns the breaker of a partition. The server's `own` store has one breaker, which is returned if `partition` is
   * `undefined` or is that store.
   */
  of(partition: PartitionRef | undefined, own: StoreShape): PartitionWatch {
    if (partition === undefined || partition.partitions.stores.indexOf(own) === partition.index) {
      if (!this.byStore.has(own)) this.byStore.set(own, new PartitionWatch(Store.key, Effect.succeed(own), this))
      return this.byStore.get(own)!
    }
    const { index, name, partitions } = partition
    if (!this.byPartitionSet.has(partitions)) this.byPartitionSet.set(partitions, [])
    return (this.byPartitionSet.get(partitions)![index] ??= new PartitionWatch(
      `${index} ${name}`,
      Effect.map(servicesOf(partition), Context.get(Store)),
      this
    ))
  }

  fork(effect: Effect.Effect<void>): Fiber.Fiber<void> {
    return Fiber.runIn(Effect.runForkWith(this.context)(effect), Context.get(this.context, Scope.Scope))
  }
}
