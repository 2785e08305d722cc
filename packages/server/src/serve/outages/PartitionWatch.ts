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
const refusal = unavailable(
  "The partition of this call is not responding. Nothing was changed. Try again later, and check that its store is running and reachable from the server",
  { code: "PartitionDown" }
)

/**
 * How often a partition with live queries is probed, in milliseconds. A stream of changes is silent both when idle and
 * in an outage. So without probes, the queries' results would count as current for as long as nobody calls.
 */
const followedProbeMillis = 5000

export class PartitionWatch {
  /** Names the store in the limits of the server (`Workload.ts`). */
  readonly key: string
  /** Reads the store's current version, including the commits made through other servers. */
  private readonly probe: Effect.Effect<unknown, unknown>
  private readonly owner: PartitionWatches
  private readonly down = Latch.makeUnsafe()
  private readonly up = Latch.makeUnsafe(true)
  /** Closed from the start of probing until the partition is known to be up or down. */
  private readonly decided = Latch.makeUnsafe(true)
  /** Starts probing if a call is slow. Only one call at a time has a timer. */
  private timer: Fiber.Fiber<void> | undefined
  private queries = 0
  /** Probes periodically while the partition has live queries. */
  private probes: Fiber.Fiber<void> | undefined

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
    this.queries += change
    if (this.queries > 0) this.probes ??= this.owner.fork(Effect.forever(Effect.delay(this.check, followedProbeMillis)))
    else {
      this.probes?.interruptUnsafe()
      this.probes = undefined
    }
  }

  /**
   * Refuses a call while the partition is down. A call that has begun is interrupted only if it `isRead`, because any
   * other may commit.
   */
  call<A, E, R>(call: Effect.Effect<A, E, R>, isRead = false): Effect.Effect<A, E | StoreError, R> {
    const timed = Effect.suspend(() => {
      if (this.timer !== undefined) return call
      const timer = (this.timer = this.owner.fork(Effect.delay(this.check, this.owner.timeouts.checkMillis)))
      timer.addObserver(() => (this.timer = undefined))
      return Effect.onExitPrimitive(call, () => void timer.interruptUnsafe())
    })
    const explained = Effect.catch(timed, (error) =>
      Effect.flatMap(isSuspect(error) ? Effect.andThen(this.check, this.decided.await) : Effect.void, () =>
        Effect.fail(StoreError.is(error) ? this.shownFor(error) : error)
      )
    )
    const ended = isRead
      ? Effect.raceFirst(explained, Effect.andThen(this.down.await, Effect.fail(refusal)))
      : explained
    return Effect.suspend(() => (this.isDown ? Effect.fail(refusal) : ended))
  }

  /**
   * Marks an outage error with the code `PartitionDown`. That is needed even while probes succeed, because a partition
   * that is full or flapping still fails calls. After a plain `Unavailable`, a client would fail over, and hold back
   * its later calls of the same server function in all partitions.
   */
  private shownFor(error: StoreError): StoreError {
    const { reason } = error
    if (this.isDown) return isRefusal(error) ? refusal : error
    return reason._tag === "Unavailable" && reason.code === undefined
      ? unavailable(reason.message, { code: "PartitionDown" })
      : error
  }

  /** Runs short reads, and probes while they are slow. Interrupts them, and fails, if the partition is down. */
  read<A, R>(reads: Effect.Effect<A, StoreError, R>): Effect.Effect<A, StoreError, R> {
    const checked = Effect.tapError(reads, (error) => (isSuspect(error) ? this.check : Effect.void))
    const checks = Effect.forever(Effect.delay(this.check, this.owner.timeouts.checkMillis))
    const ended = Effect.andThen(Effect.raceFirst(this.down.await, checks), Effect.fail(refusal))
    return Effect.suspend(() => (this.isDown ? Effect.fail(refusal) : Effect.raceFirst(checked, ended)))
  }

  /** Begins to probe until the partition responds, unless it is probing already. */
  private readonly check: Effect.Effect<void> = Effect.sync(() => {
    if (this.isDown || !this.decided.closeUnsafe()) return
    const { backoffMillis, checkMillis, connectMillis } = this.owner.timeouts
    const noteDown = Effect.sync(() => this.note(true))
    const ask: Effect.Effect<void> = Effect.catchCause(
      Effect.asVoid(Effect.timeout(this.probe, connectMillis)),
      (cause) =>
        isSuspect(Cause.squash(cause)) || Cause.isTimeoutError(Cause.squash(cause))
          ? Effect.andThen(noteDown, Effect.delay(ask, backoffMillis))
          : Effect.void
    )
    const silence = Effect.andThen(Effect.replicateEffect(Effect.sleep(checkMillis), checksPerSilence), noteDown)
    this.owner.fork(Effect.map(Effect.raceFirst(ask, Effect.andThen(silence, Effect.never)), () => this.note(false)))
  })

  private note(isDown: boolean): void {
    const [from, to] = isDown ? [this.up, this.down] : [this.down, this.up]
    const hasChanged = from.closeUnsafe()
    to.openUnsafe()
    this.decided.openUnsafe()
    if (hasChanged) this.owner.onChange()
  }
}

/** Whether a call has failed without an effect, for a reason that an outage explains. */
const isRefusal = (error: StoreError): boolean => isStoreFailure(error) && !error.mayHaveTakenEffect

/** The circuit breakers of one server. */
export class PartitionWatches {
  readonly timeouts: Timeouts
  /** Called when a partition has gone down or has come back. */
  onChange = (): void => {}
  private readonly context: Context.Context<Scope.Scope>
  private readonly ofSets = new WeakMap<object, Array<PartitionWatch>>()
  private readonly ofStores = new WeakMap<StoreShape, PartitionWatch>()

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
      if (!this.ofStores.has(own)) this.ofStores.set(own, new PartitionWatch(Store.key, Effect.succeed(own), this))
      return this.ofStores.get(own)!
    }
    const { index, name, partitions } = partition
    if (!this.ofSets.has(partitions)) this.ofSets.set(partitions, [])
    return (this.ofSets.get(partitions)![index] ??= new PartitionWatch(
      `${index} ${name}`,
      Effect.map(servicesOf(partition), Context.get(Store)),
      this
    ))
  }

  fork(effect: Effect.Effect<void>): Fiber.Fiber<void> {
    return Fiber.runIn(Effect.runForkWith(this.context)(effect), Context.get(this.context, Scope.Scope))
  }
}
