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
 */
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
import { fenceNextPart } from "../../../stm/fences/ambientFences.ts"
import { type Fence, Fences, fencesIn } from "../../../stm/fences/LockFences.ts"
import { endRegion, type Region } from "../../../stm/interop/asyncContext.ts"
import type { Definition } from "../../../stm/interop/Definition.ts"
import { type GraceOptions, retryUnreadableMillis } from "../../leases/leasedRuns.ts"
import { logOnFailure } from "../../leases/workerLifecycle.ts"
import type { SlotLeases } from "../../leases/SlotLeases.ts"
import type { ItemWorker } from "../../leases/workerSlots.ts"
import { idOf, noMessage } from "./messageIds.ts"

type Call<A> = Effect.Effect<A, StoreError, any>

interface Positioned {
  readonly position: Stamp
}

export interface Next<M> {
  readonly message: M
  /** Moves the subscription past the message, unless it has moved since. It is idempotent. */
  readonly acknowledge: Call<unknown>
}

/** A subscription, in a store or behind a server. */
interface Source<M> {
  readonly label: string
  /** Waits for the next message. */
  readonly next: Call<Next<M>>
  /** As `SubscriptionCells.nextId`. */
  readonly nextId: (known?: string) => Call<string>
  /** Fails with a `LockError` if the lock is lost. */
  readonly withLock: <A>(self: Call<A>) => Effect.Effect<A, unknown, any>
  readonly outages: Outages
  readonly grace: Call<Grace>
  /** Whether this process is closing the store or the connection on purpose. */
  readonly isClosing: () => boolean
}

export interface HeldMessage<M> extends Next<M> {
  readonly session: HolderSession
  readonly id: string
  /** Counts only the deliveries of this worker. */
  readonly deliveries: number
}

/** Calls `runItemWorker`, or a function around it. */
type RunSlots<H> = (leases: SlotLeases<H, unknown>, worker: ItemWorker<H>) => Call<never>

const idleMillis = 10_000
const firstBackoffMillis = 100
const maxBackoffMillis = 60_000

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
    Effect.setContext(slot, Context.add(context, Fences, fences)),
    Effect.sync(() => fences.pop())
  )
}

export class SubscriptionWorker<M extends Positioned> {
  private readonly source: Source<M>
  /** The context inside the lock, while the slot runs. */
  private locked!: Context.Context<any>
  /** The ambient fence of the running handler. */
  private ambient!: Region
  private failed: HeldMessage<M> | undefined
  private unacknowledged: HeldMessage<M> | undefined

  /** An instance can run only once. */
  constructor(source: Source<M>) {
    this.source = source
  }

  run(definition: Definition, options: GraceOptions | undefined, runSlots: RunSlots<HeldMessage<M>>): Call<never> {
    const leases: SlotLeases<HeldMessage<M>, unknown> = {
      // The cast hides `StandBy`, which `whileActive` catches.
      take: (restore) =>
        Effect.map(restore(Effect.provideContext(this.take(), this.locked)) as Call<HeldMessage<M>>, (held) => {
          this.ambient = fenceNextPart(fencesIn(this.locked).at(-1)!)
          return held
        }),
      // The next take acknowledges, because a take can be interrupted while it waits for the store. It does not wait
      // for the effect of `end`, so the outcome is noted immediately.
      end: (held, exit) => {
        // The promise of an interrupted handler may still be running.
        if (!Exit.hasInterrupts(exit)) endRegion(this.ambient)
        this.unacknowledged = Exit.isSuccess(exit) ? held : undefined
        this.failed = Exit.isSuccess(exit) ? undefined : held
        return Effect.void
      }
    }
    const known = requireKnownOptions("The worker of a subscription", options, { grace: true })
    return Effect.andThen(
      logOnFailure(this.source.label, known),
      runSlots(leases, {
        options,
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
        return fencingWrites(slot, unlocked, fencesIn(locked).at(-1)!).pipe(
          Effect.catchTag("StandBy", Effect.succeed),
          Effect.ensuring(this.lastAcknowledgement())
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

  /** Acknowledges the message that was finished during a stop. The stop does not wait for a store that is down. */
  private lastAcknowledgement(): Effect.Effect<void, never, any> {
    return Effect.suspend(() => {
      const held = this.unacknowledged
      this.unacknowledged = undefined
      if (held === undefined || held.session.isLost()) return Effect.void
      return Effect.ignore(Effect.flatMap(this.source.grace, (grace) => grace.waitUnlessDown(held.acknowledge)))
    })
  }

  /** Reads the message again for each delivery, so that a skip or a `seek` takes effect. */
  private take(): Effect.Effect<HeldMessage<M>, StoreError | StandBy, any> {
    return Effect.gen({ self: this }, function* () {
      const { failed, source, unacknowledged } = this
      if (unacknowledged !== undefined) yield* unacknowledged.acknowledge
      this.unacknowledged = undefined
      if (failed !== undefined)
        yield* this.backOff(failed.id, Math.min(maxBackoffMillis, firstBackoffMillis * 2 ** (failed.deliveries - 1)))
      const next = yield* Effect.raceFirst(source.next, this.untilIdle())
      const id = idOf(next.message.position)
      const session = (yield* HolderSessions).at(-1)!
      return { ...next, session, id, deliveries: failed?.id === id ? failed.deliveries + 1 : 1 }
    }).pipe(Effect.catchIf(isUndecodable, (error) => this.giveWay(error)))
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
