/**
 * Runs one duty for all workers of a queue in this process, such as the watch over its outboxes in all partitions.
 *
 * A loop of `process` is a new worker for each job, and so would start the duty for each job. So a duty ends only when
 * its queue has had no worker for `linger`. A worker that stays costs no timer.
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import type * as Scope from "effect/Scope"

const linger = "5 seconds"

/** A worker's handle of its queue, and its services, which the Schema of the jobs may need. */
export interface Member<Q> {
  readonly queue: Q
  readonly context: Context.Context<any>
}

interface Duty<Q> {
  workers: number
  newest: Member<Q>
  /** Opens when the last worker leaves. */
  readonly left: Latch.Latch
}

/** The handle with which a duty began may be fenced off later. So each of its steps asks for the newest worker. */
type Run<Q> = (newest: () => Member<Q>) => Effect.Effect<unknown>

export class SharedDuties<Q> {
  private readonly run: Run<Q>
  private readonly fork: (duty: Effect.Effect<unknown>) => Effect.Effect<unknown>
  private readonly byName = new Map<string, Duty<Q>>()

  constructor(run: Run<Q>, fork: (duty: Effect.Effect<unknown>) => Effect.Effect<unknown>) {
    this.run = run
    this.fork = fork
  }

  /** Counts the caller as a worker of a queue, until the scope closes. */
  join(name: string, queue: Q): Effect.Effect<unknown, never, Scope.Scope> {
    const enter = Effect.contextWith((context: Context.Context<never>) => {
      const newest = { queue, context: context as Context.Context<any> }
      const known = this.byName.get(name)
      const duty = known ?? { workers: 0, newest, left: Latch.makeUnsafe() }
      this.byName.set(name, duty)
      duty.workers++
      duty.newest = newest
      if (known !== undefined) return Effect.succeed(duty)
      const run = this.run(() => duty.newest)
      return Effect.as(this.fork(Effect.raceFirst(run, this.untilUnused(name, duty))), duty)
    })
    return Effect.acquireRelease(enter, (duty) => (--duty.workers === 0 ? duty.left.open : Effect.void))
  }

  private untilUnused(name: string, duty: Duty<Q>): Effect.Effect<void> {
    return Effect.gen({ self: this }, function* () {
      do {
        yield* duty.left.await
        duty.left.closeUnsafe()
        yield* Effect.sleep(linger)
      } while (duty.workers > 0 || duty.left.isOpen())
      this.byName.delete(name)
    })
  }
}
