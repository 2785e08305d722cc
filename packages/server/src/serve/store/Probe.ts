/**
 * A health check of a store: repeats one kind of request, the probe, while the server has clients, and counts for how
 * long the response is missing.
 *
 * Stores that share their connections are probed round-robin, so together they send as many probes as one store. Only
 * the store whose turn is next has a timer. If the response is late, the cause may be the connection or that one store.
 * So an alarm makes all other stores probe too, and each counts as late until it has responded.
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Semaphore from "effect/Semaphore"
import type { Timeouts } from "@weft/domain/core/sessions/Timeouts"

export interface Options {
  /** Only probes of one kind take turns. */
  readonly kind: string
  /** Sends the probe. If it returns `false`, it is sent again after `checkMillis`. */
  readonly send: Effect.Effect<boolean>
  readonly timeouts: Timeouts
  /** See `Capabilities.connections`. */
  readonly connections: () => object | undefined
  /** Open while the server has clients. */
  readonly inUse: Latch.Latch
  /** Called each time that `missedChecks` grows. */
  readonly onLate: () => void
}

/** The shared state of the probes that take turns. */
class Rotation {
  /** The next probe holds this while it sleeps. */
  readonly turn = Semaphore.makeUnsafe(1)
  /** Released when the probe of a turn is late. */
  readonly alarm = Latch.makeUnsafe()
}

/** The rotations, by their shared connections, and then by the kind and interval of their probes. */
const rotations = new WeakMap<object, Map<string, Rotation>>()

export class Probe {
  /** For how many intervals of `checkMillis` the present probe has been without a response. */
  missedChecks = 0
  /**
   * Open while `missedChecks` is up to date. It closes when probing pauses, and reopens at the next response or missed
   * check.
   */
  readonly isCurrent = Latch.makeUnsafe()
  private readonly options: Options

  constructor(options: Options) {
    this.options = options
  }

  /** Probes until it is interrupted. The first probe after an idle period does not wait for a turn. */
  readonly run: Effect.Effect<never> = Effect.forever(
    Effect.gen({ self: this }, function* () {
      const { inUse } = this.options
      yield* inUse.await
      yield* this.untilResponse(undefined)
      while (inUse.isOpen()) yield* this.takeTurn()
      this.isCurrent.closeUnsafe()
    })
  )

  /** A store of a Redis Cluster can move to other connections, so each turn looks up its rotation again. */
  private rotation(): Rotation {
    const { connections, kind, timeouts } = this.options
    const shared = connections() ?? this
    const byName = rotations.get(shared) ?? new Map<string, Rotation>()
    const name = `${kind} ${timeouts.silenceMillis}`
    const rotation = byName.get(name) ?? new Rotation()
    rotations.set(shared, byName.set(name, rotation))
    return rotation
  }

  /** Waits for its turn or for an alarm, and probes then. */
  private takeTurn(): Effect.Effect<void> {
    const rotation = this.rotation()
    const turn = rotation.turn.withPermit(Effect.sleep(this.options.timeouts.silenceMillis / 2))
    return Effect.flatMap(
      Effect.raceFirst(Effect.as(turn, true), Effect.as(rotation.alarm.await, false)),
      (isOwnTurn) => {
        // The probe that has raised the alarm has missed one check, and that counts for all.
        if (!isOwnTurn) this.missCheck()
        return this.untilResponse(isOwnTurn ? rotation : undefined)
      }
    )
  }

  /** Raises the alarm of `rotation` at the first missed check. */
  private untilResponse(rotation: Rotation | undefined): Effect.Effect<void> {
    const { send, timeouts } = this.options
    const miss = Effect.suspend(() => {
      this.missCheck()
      return rotation !== undefined && this.missedChecks === 1 ? rotation.alarm.release : Effect.void
    })
    const ask: Effect.Effect<void> = Effect.flatMap(send, (isHealthy) =>
      isHealthy ? Effect.void : Effect.delay(ask, timeouts.checkMillis)
    )
    const responded = Effect.raceFirst(ask, Effect.forever(Effect.delay(miss, timeouts.checkMillis)))
    return Effect.map(Effect.ignoreCause(responded), () => {
      this.missedChecks = 0
      this.isCurrent.openUnsafe()
    })
  }

  private missCheck(): void {
    this.missedChecks++
    this.isCurrent.openUnsafe()
    this.options.onLate()
  }
}
