/**
 * The base class of all sessions. It ends a session once, interrupts the work under it, and tracks whether it is idle.
 * Clients of a server use this too, so it imports nothing of the engine.
 */
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { timeoutsOf } from "../../core/sessions/Timeouts.ts"
import { typeId } from "../../core/typeId.ts"
import { Owner } from "../../stm/reports/ProcessName.ts"

/**
 * The session has ended. It was closed, it sent no heartbeat for a lease, an administrator ended it, or the store began
 * a new epoch. What it held is released.
 */
export class SessionLost extends Schema.TaggedError<SessionLost>()("SessionLost", {
  message: Schema.String,
  /** The id of the session. */
  session: Schema.String
}) {
  /** Whether a value is of this class. Unlike `instanceof`, it also knows those of a second copy of Weft. */
  static readonly is = typeId(this, "SessionLost")
}

/**
 * How long a session lives without a heartbeat. A shorter lease detects dead processes sooner but costs more
 * heartbeats. Default: five times the store's `failoverTimeout`, so 10 seconds. If that option is set, a lease of less
 * than three times as much fails with `InvalidInput`.
 */
export const Lease = Context.Reference<Duration.Input | undefined>("@weft/domain/Sessions/Lease", {
  defaultValue: () => undefined
})

/**
 * The lowest result of `currentLeaseMillis`. With less, one lost packet would look like a silent store, because TCP
 * sends it again only after 200 ms.
 */
const minLeaseMillis = 2_000

/**
 * The lease in milliseconds, from which a new connection derives its timeout for an unresponsive store. A lease below
 * the default shortens that timeout. A longer lease counts as the default, because calls should not hang longer on a
 * dead connection.
 */
export const currentLeaseMillis: Effect.Effect<number> = /* @__PURE__ */ Effect.map(Lease, (lease) => {
  const { leaseMillis } = timeoutsOf()
  // An invalid lease counts as the default here. Opening the first session reports the error.
  const given = Option.match(Duration.fromInput(lease ?? leaseMillis), {
    onNone: () => leaseMillis,
    onSome: Duration.toMillis
  })
  return Math.max(minLeaseMillis, Math.min(given, leaseMillis))
})

export { Owner }

/**
 * Returns the name under which a lock request is shown if its caller gives none: the process's name, and the fiber's
 * id.
 */
export const ownerOf = ({ id }: { readonly id: string }, fiber: Fiber.Fiber<unknown, unknown>): string =>
  `${Context.get(fiber.context, Owner) ?? id.slice(0, id.search(/[/:]/) + 7)} fiber ${fiber.id}`

/** Why a session of an earlier epoch has ended. */
export const newEpoch = "the store began a new epoch, so it may have lost commits"

export abstract class SessionEnd {
  static readonly is = typeId(this, "SessionEnd")
  readonly id: string
  readonly #ended: Deferred.Deferred<never, SessionLost> = Deferred.makeUnsafe()
  readonly #idle: Deferred.Deferred<void> = Deferred.makeUnsafe()
  readonly #lostListeners = new Set<() => void>()
  #lost = false
  #pins = 0
  #wasUsed = true

  constructor(id: string) {
    this.id = id
  }

  /** Returns whether the store has begun a new epoch since the session opened. */
  abstract readonly isOutdated: () => boolean

  readonly isLost = (): boolean => this.#lost || this.isOutdated()

  /** Waits for the end of the session, then fails. */
  readonly lost: Effect.Effect<never, SessionLost> = Deferred.await(this.#ended)

  /** Waits until the session has ended, and so has all work that `whenLost` interrupts. */
  protected readonly idle: Effect.Effect<void> = Deferred.await(this.#idle)

  /**
   * Calls `listener` once when the session ends, or immediately if it has ended. The returned function unsubscribes.
   */
  readonly whenLost = (listener: () => void): (() => void) => {
    if (this.#lost) listener()
    else this.#lostListeners.add(listener)
    return () => {
      this.#lostListeners.delete(listener)
      this.noteUse()
      this.#noteIdle()
    }
  }

  /** Keeps the session from closing as idle, until the returned function is called, which must happen once. */
  readonly pin = (): (() => void) => {
    this.#pins++
    return () => {
      this.#pins--
      this.noteUse()
    }
  }

  noteUse(): void {
    this.#wasUsed = true
  }

  /** Whether the session has a pin or a listener, or was used since `untilUnused` last checked. */
  isInUse(): boolean {
    return this.#wasUsed || this.isPinned()
  }

  isPinned(): boolean {
    return this.#pins > 0 || this.#lostListeners.size > 0
  }

  /** Waits until the session has not been in use for a lease. That is noticed up to half a lease late. */
  untilUnused(leaseMillis: number): Effect.Effect<void> {
    return Effect.gen({ self: this }, function* () {
      for (let idleHalfLeases = 0; idleHalfLeases < 2;) {
        this.#wasUsed = false
        yield* Effect.sleep(leaseMillis / 2)
        idleHalfLeases = this.isInUse() ? 0 : idleHalfLeases + 1
      }
    })
  }

  /** Runs work that is interrupted if the session ends. */
  readonly guard = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E | SessionLost, R> =>
    Effect.raceFirst(self, this.lost)

  end(why: string): void {
    if (this.#lost) return
    this.#lost = true
    const message = `Session ${this.id} has ended: ${this.isOutdated() ? newEpoch : why}. Work under it was interrupted, and everything it held is released`
    Deferred.doneUnsafe(this.#ended, Effect.fail(new SessionLost({ message, session: this.id })))
    for (const listener of this.#lostListeners) listener()
    this.#noteIdle()
  }

  #noteIdle(): void {
    if (this.#lost && this.#lostListeners.size === 0) Deferred.doneUnsafe(this.#idle, Effect.void)
  }
}
