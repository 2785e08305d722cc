/**
 * Makes the `worker` of a subscription from the worker of queues (`workerSlots.ts`), with a single slot. The slot runs
 * only while it holds the subscription's lock, so one instance is active at a time. Clients of a server use this too,
 * so it imports nothing of the engine.
 *
 * A worker requests the lock only when there is a message, and releases it when none has come for `idleMillis`. So an
 * idle worker has no session, and makes no call.
 *
 * The lock fences the reads and acknowledgements. Of the handler, it fences only the writes (`fencingWrites`), because a
 * client under a lock can make no call to a partition. The handler is also interrupted when the lock's session ends.
 *
 * The store counts the deliveries of a message (`Backlog.ts`), so the next holder of the lock continues the count. As
 * with jobs, crashes count apart from failures, because a process can die or lose its lock for any reason.
 */
import * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { isOutage } from "../../../backend/errors.ts"
import { requireKnownOptions } from "../../../backend/input/knownOptions.ts"
import type { Outages } from "../../../backend/Outages.ts"
import { StoreError } from "../../../backend/StoreError.ts"
import type { Stamp } from "../../../core/keys/Key.ts"
import { type HolderSession, HolderSessions } from "../../../stm/client/cutOff.ts"
import type { Grace } from "../../../stm/client/Grace.ts"
import { type AmbientFence, endFence, fenceNextPart } from "../../../stm/fences/ambientFences.ts"
import { type Fence, Fences, fencesIn } from "../../../stm/fences/LockFences.ts"
import { followingPromises } from "../../../stm/interop/promises.ts"
import type { Definition } from "../../../stm/interop/Definition.ts"
import { crashMessage, isCulprit } from "../../leases/crashes.ts"
import { type GraceOptions, retryUnreadableMillis } from "../../leases/leasedRuns.ts"
import { logOnFailure } from "../../leases/workerLifecycle.ts"
import type { SlotLeases } from "../../leases/SlotLeases.ts"
import { type AnyPolicy, type Bury, policyOptionNames, runOnDead } from "../../leases/WorkerPolicy.ts"
import type { ItemWorker } from "../../leases/workerSlots.ts"
import { idOf, noMessage } from "./messageIds.ts"
import {
  defaultBackoffMillis,
  type Delivered,
  type DeliveryEvent,
  type FailedDelivery,
  maxBackoffMillis,
  MessageRetries
} from "./MessageRetries.ts"

type Call<A> = Effect.Effect<A, StoreError, any>

interface Positioned {
  readonly position: Stamp
}

export interface Next<M> {
  readonly message: M
  /** Moves the subscription past the message, unless it has moved since. It is idempotent. */
  readonly acknowledge: Call<unknown>
  /** `undefined` if no delivery of the message is stored. */
  readonly delivered: Delivered | undefined
}

export type SubscriptionOptions = GraceOptions & AnyPolicy

/** A subscription, in a store or behind a server. */
interface Source<M> {
  readonly label: string
  /** Waits for the next message. */
  readonly next: Call<Next<M>>
  /** As `SubscriptionCells.nextId`. */
  readonly nextId: (known?: string) => Call<string>
  /** As `SubscriptionCells.record`. It waits through outages. */
  readonly record: (position: Stamp, event: DeliveryEvent) => Call<unknown>
  /** Records a `Dead` event together with `onDead`. A client can't. */
  readonly bury?: (position: Stamp, event: DeliveryEvent) => Bury
  /** Fails with a `LockError` if the lock is lost. */
  readonly withLock: <A>(self: Call<A>) => Effect.Effect<A, unknown, any>
  readonly outages: Outages
  readonly grace: Call<Grace>
  /** Whether this process is closing the store or the connection on purpose. */
  readonly isClosing: () => boolean
}

export interface HeldMessage<M> extends Next<M>, Omit<FailedDelivery, "message"> {
  readonly session: HolderSession
}

/** Calls `runItemWorker`, or a function around it. */
type RunSlots<H> = (leases: SlotLeases<H, unknown>, worker: ItemWorker<H>) => Call<never>

const idleMillis = 10_000

/** Ends the slot, so that the worker releases the lock, and then runs `wait`. */
class StandBy extends Data.TaggedError("StandBy")<{ readonly wait: Call<unknown> }> {}

/**
 * Runs the slot in `context`, with the lock as if another `Store` or client held it. Such a lock stops only writes, and
 * lets calls to other stores pass while it is held. A fiber that outlives the slot is no longer under it.
 */
const fencingWrites = <A, E>(slot: Effect.Effect<A, E, any>, context: Context.Context<any>, lock: Fence) => {
  const foreign: Fence = {
    engine: undefined,
    location: lock.location,
    actionKey: lock.actionKey,
    subject: lock.subject,
    isReleased: () => lock.isReleased(),
    wasLost: () => lock.wasLost(),
    mayBeLost: () => lock.mayBeLost(),
    confirm: Effect.suspend(() => lock.confirm),
    markLost: () => lock.markLost()
  }
  const fences = [...fencesIn(context), foreign]
  return Effect.ensuring(
    Effect.withFiber((fiber) =>
      Effect.setContext(slot, Context.add(followingPromises(context, fiber), Fences, fences))
    ),
    Effect.sync(() => fences.pop())
  )
}

export class SubscriptionWorker<M extends Positioned> {
  private readonly source: Source<M>
  /** The context inside the lock, while the slot runs. */
  private locked!: Context.Context<any>
  /** The context outside of it, for `retry` and a client's `onDead`, which may call a partition. */
  private unlocked!: Context.Context<any>
  /** The ambient fence of the running handler. */
  private ambient!: AmbientFence
  private readonly options: SubscriptionOptions | undefined
  private readonly retries: MessageRetries
  /** Stores the end of the last delivery. It is idempotent. */
  private unsettled: { readonly session: HolderSession; readonly settle: Call<unknown> } | undefined
  /** The last delivery, if it has failed, and its backoff has not begun. */
  private failed: HeldMessage<M> | undefined

  /** An instance can run only once. */
  constructor(source: Source<M>, options: SubscriptionOptions | undefined) {
    this.source = source
    this.options = options
    this.retries = new MessageRetries(source.label, options?.retry)
  }

  run(definition: Definition, runSlots: RunSlots<HeldMessage<M>>): Call<never> {
    const leases: SlotLeases<HeldMessage<M>, unknown> = {
      // The cast hides `StandBy`, which `whileActive` catches.
      take: (restore) =>
        Effect.map(restore(Effect.provideContext(this.take(), this.locked)) as Call<HeldMessage<M>>, (held) => {
          this.ambient = fenceNextPart(fencesIn(this.locked).at(-1)!)
          return held
        }),
      // The next take stores the outcome, because a take can be interrupted while it waits for the store. It does not wait
      // for the effect of `end`, so the outcome is noted immediately.
      end: (held, exit) => {
        endFence(this.ambient, exit)
        if (Exit.isSuccess(exit)) this.unsettled = { session: held.session, settle: held.acknowledge }
        else if (Cause.hasInterruptsOnly(exit.cause)) this.cancel(held)
        else this.fail(held, exit.cause)
        return Effect.void
      }
    }
    const names = { grace: true, ...policyOptionNames }
    const known = requireKnownOptions("The worker of a subscription", this.options, names)
    return Effect.andThen(
      logOnFailure(this.source.label, known),
      runSlots(leases, {
        options: { grace: this.options?.grace },
        definition,
        describe: ({ deliveries, id }) => ({ label: `message ${id}`, deliveries }),
        around: (slot) => Effect.forever(this.source.outages.retry(this.whileActive(slot), isOutage))
      })
    )
  }

  /** Waits for a message and for the lock, and runs the slot until it stands by or loses the lock. */
  private whileActive(slot: Effect.Effect<never, StoreError | StandBy, any>): Call<unknown> {
    const { isClosing, label, nextId, withLock } = this.source
    return Effect.contextWith((unlocked: Context.Context<any>) => {
      const active = Effect.contextWith((locked: Context.Context<any>) => {
        this.locked = locked
        this.unlocked = unlocked
        return fencingWrites(slot, unlocked, fencesIn(locked).at(-1)!).pipe(
          Effect.catchTag("StandBy", Effect.succeed),
          Effect.ensuring(this.lastSettlement())
        )
      })
      const lost = `${label}: a worker has lost its lock, and waits for it again. Its last message may be handled twice`
      return Effect.matchEffect(Effect.andThen(nextId(noMessage), withLock(active)), {
        onSuccess: ({ wait }) => wait,
        onFailure: (error) => {
          if (StoreError.is(error)) return Effect.fail(error)
          return isClosing() ? Effect.void : Effect.logWarning(lost)
        }
      })
    })
  }

  /** A stop is no delivery. Only a delivery that was recorded must be undone. */
  private cancel({ delivered, deliveries, message, session }: HeldMessage<M>): void {
    const settle = delivered && this.source.record(message.position, { _tag: "Cancelled", deliveries })
    this.unsettled = settle && { session, settle }
  }

  private fail(held: HeldMessage<M>, cause: Cause.Cause<unknown>): void {
    let decided: DeliveryEvent | undefined
    const settle = Effect.flatMap(
      Effect.suspend(() =>
        decided ? Effect.succeed(decided) : Effect.setContext(this.retries.after(held, cause), this.unlocked)
      ),
      (event) => this.record(held.message, (decided = event))
    )
    this.unsettled = { session: held.session, settle }
    this.failed = held
  }

  /** Stores the end of a failed delivery, and runs `onDead` if that makes a dead letter. */
  private record(message: M, event: DeliveryEvent): Call<unknown> {
    const [{ bury, label, record }, { position }, onDead] = [this.source, message, this.options?.onDead]
    if (event._tag !== "Dead" || onDead === undefined) return record(position, event)
    const call = () => onDead(message, { deliveries: event.deliveries, failure: event.error })
    const run = runOnDead(`${label}: message ${idOf(position)}`, call, bury?.(position, event))
    return Effect.flatMap(bury ? run : Effect.setContext(run, this.unlocked), (isStored) =>
      isStored ? Effect.void : record(position, event)
    )
  }

  /** Stores the end of the delivery that has ended during a stop. The stop does not wait for a store that is down. */
  private lastSettlement(): Effect.Effect<void, never, any> {
    return Effect.suspend(() => {
      const last = this.unsettled
      this.unsettled = undefined
      if (last === undefined || last.session.isLost()) return Effect.void
      return Effect.ignore(Effect.flatMap(this.source.grace, (grace) => grace.waitUnlessDown(last.settle)))
    })
  }

  /**
   * Reads the message again for each delivery, so that a skip or a `seek` takes effect. A worker without `retry`
   * waits for a stored backoff only if the message has crashed. Otherwise it begins at once: it may bring the cure.
   */
  private take(): Effect.Effect<HeldMessage<M>, StoreError | StandBy, any> {
    return Effect.gen({ self: this }, function* () {
      const { source } = this
      const hasSchedule = this.options?.retry !== undefined
      const session = (yield* HolderSessions).at(-1)!
      for (;;) {
        const { failed, unsettled } = this
        if (unsettled !== undefined) yield* unsettled.settle
        this.unsettled = this.failed = undefined
        if (failed !== undefined && !hasSchedule)
          yield* this.backOff(failed.id, defaultBackoffMillis(failed.failures + 1))
        const next = yield* Effect.raceFirst(source.next, this.untilIdle())
        const { delivered, message } = next
        const id = idOf(message.position)
        if (delivered === undefined) return { ...next, session, id, deliveries: 1, failures: 0, firstFailed: undefined }
        const { deliveries, failingMillis, failures, suspects, waitMillis } = delivered
        // The schedule needs that time by the worker's own clock.
        const firstFailed = failures === 0 ? undefined : (yield* Clock.currentTimeMillis) - failingMillis
        if (hasSchedule && isCulprit(deliveries - failures, suspects ?? 1))
          yield* this.record(message, { _tag: "Dead", deliveries, error: crashMessage })
        // A `seek` to the same message ends a backoff too, but wakes no worker.
        else if ((hasSchedule || suspects !== undefined) && waitMillis > 0)
          yield* this.backOff(id, Math.min(waitMillis, maxBackoffMillis))
        else return yield* this.begin({ ...next, session, id, deliveries: deliveries + 1, failures, firstFailed })
      }
    }).pipe(Effect.catchIf(isUndecodable, (error) => this.giveWay(error)))
  }

  /** Records a delivery before its handler starts. If the worker stops meanwhile, that is undone. */
  private begin(held: HeldMessage<M>): Call<HeldMessage<M>> {
    this.cancel(held)
    return Effect.as(this.source.record(held.message.position, { _tag: "Begun", deliveries: held.deliveries }), held)
  }

  /** Waits for this time, or until the next message is another one. */
  private backOff(id: string, millis: number): Call<unknown> {
    return Effect.timeoutOption(this.source.nextId(id), millis)
  }

  /** A timeout would not do, because it would also cut off each read of a message that is slow to decode. */
  private untilIdle(): Effect.Effect<never, StoreError | StandBy, any> {
    return Effect.flatMap(Effect.delay(this.source.nextId(), idleMillis), (id) =>
      id === noMessage ? Effect.fail(new StandBy({ wait: Effect.void })) : this.untilIdle()
    )
  }

  /** Lets another instance try a message that this one can't decode. It may be of a newer release. */
  private giveWay(error: StoreError): Effect.Effect<never, StoreError | StandBy, any> {
    return Effect.flatMap(this.source.nextId(), (id) =>
      Effect.andThen(
        Effect.logWarning(`${this.source.label}: a worker can't decode message ${id}, and lets others try`, error),
        Effect.fail(new StandBy({ wait: this.backOff(id, retryUnreadableMillis) }))
      )
    )
  }
}

const isUndecodable = (error: unknown): error is StoreError =>
  StoreError.is(error) && error.reason._tag === "Undecodable"
