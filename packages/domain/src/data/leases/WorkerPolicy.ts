/**
 * The options `retry` and `onDead` of a worker, for all kinds of work. Both run in the worker's process, with its
 * services. Clients of a server use this too, so it imports nothing of the engine.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import { identity } from "effect/Function"
import * as Schedule from "effect/Schedule"
import { withoutPromise } from "../../backend/input/promises.ts"
import { causeWithoutSecrets } from "../../backend/withoutSecrets.ts"
import { type Decision, sendable } from "./Decided.ts"
import { firstFailedBy, type Steps, stepTo } from "./scheduleSteps.ts"

type RetrySchedule<E, R> = Schedule.Schedule<unknown, E, unknown, R>

interface WithInputType<E> {
  /** Gives the input of a Schedule its type, as in `Effect.retry`: `$(Schedule.recurs(3)).pipe(Schedule.while(...))`. */
  readonly $: <O, E2, R>(schedule: Schedule.Schedule<O, E, E2, R>) => Schedule.Schedule<O, E, E2, R>
}

/** What `onDead` learns of an item, a tuple or a message. */
export interface DeadWork {
  readonly deliveries: number
  /** The last error, as text. */
  readonly failure: string
}

/**
 * `E` is the error of the handler. `R1`, `R2` and `R3` are the services that the options need. The compiler checks a
 * Schedule before a handler whose parameters have no types, so it must be able to infer `E` from either.
 */
export interface WorkerPolicy<A, E, R1, R2, R3, Named = unknown, Dead = DeadWork> {
  /**
   * The backoffs after the failures of this worker's handler, instead of the collection's. When the Schedule ends, the
   * work is dead. A function chooses the Schedule by the work's value, and may return it from an Effect. A worker calls
   * it once for each piece of work that fails there.
   *
   * The Schedule's input is the handler's error. A defect or a job's timeout lacks that type, so the collection's
   * policy decides on it if the Schedule looks at it. A subscription has no such policy, and leaves all to its Schedule.
   * The collection's policy also holds if the Schedule fails, and after a crash, which does not advance the Schedule.
   */
  readonly retry?:
    | RetrySchedule<E, R1>
    | ((
        value: A,
        work: Named & WithInputType<NoInfer<E>>
      ) => RetrySchedule<E, R1> | Effect.Effect<RetrySchedule<E, R1>, unknown, R2>)
    | undefined
  /**
   * Runs for work that is dead. On a store it is a transaction, so its writes take effect once. In a typed client and a
   * `LocalTupleSpace` it is none, and may run twice. After 10 seconds, it has failed.
   *
   * - **Jobs:** it replaces the queue's `onDead`. It runs for each death, whatever the reason, until it succeeds.
   * - **Other work:** it runs as this worker gives up, and gets four tries. The dead letter is stored in any case. It
   *   does not run for an item or a tuple that has died in a crash.
   */
  readonly onDead?: ((value: A, dead: Dead) => Effect.Effect<unknown, unknown, R3>) | undefined
}

export type AnyPolicy = WorkerPolicy<any, any, any, any, any, any, any>

export const policyOptionNames = { retry: true, onDead: true }

/** An `onDead` that hangs would hold up other work. So it counts as failed after this many milliseconds. */
export const onDeadMillis = 10_000

/** One failure of a piece of work. */
interface Failed {
  /** Identifies the work. */
  readonly key: string
  readonly value: unknown
  /** What else a `retry` that is a function gets. */
  readonly named?: object
  readonly cause: Cause.Cause<unknown>
  /** Whether the Schedule may see the error. */
  readonly isTyped: boolean
  /** Including this one. */
  readonly failures: number
  /** `undefined` if the store does not know it. */
  readonly firstFailed?: number | undefined
  readonly now: number
}

/** Returns a stand-in for an error, which calls `onLook` at each access. */
const observed = (error: unknown, onLook: () => void): unknown => {
  const target: object = Object(error)
  const look = <T>(result: T): T => {
    onLook()
    return result
  }
  return new Proxy(target, {
    get: (_, key) => look(Reflect.get(target, key)),
    has: (_, key) => look(key in target),
    getPrototypeOf: () => look(Reflect.getPrototypeOf(target))
  })
}

/** Runs the `retry` of one worker. It keeps the state of the Schedule for the work that has failed last. */
export class WorkerRetries {
  private readonly label: string
  private readonly retry: NonNullable<AnyPolicy["retry"]>
  private readonly maxRemembered: number
  private readonly byWork = new Map<string, Steps>()

  constructor(label: string, retry: NonNullable<AnyPolicy["retry"]>, maxRemembered = 10_000) {
    this.label = label
    this.retry = retry
    this.maxRemembered = maxRemembered
  }

  /** Advances the Schedule to this failure. Returns `undefined` if the collection's policy must decide. */
  decide(failed: Failed): Effect.Effect<Decision | undefined, never, any> {
    return Effect.suspend(() => {
      let hasLooked = false
      const given = Cause.squash(failed.cause)
      const error = failed.isTyped ? given : observed(given, () => (hasLooked = true))
      const message = `${this.label}: the retry schedule of a worker failed. The collection's policy applies`
      return Effect.matchCauseEffect(this.advance(failed, error), {
        onSuccess: (backoff) => Effect.succeed(hasLooked ? undefined : sendable(backoff ?? "dead")),
        onFailure: (cause) =>
          hasLooked ? Effect.undefined : Effect.as(Effect.logError(message, causeWithoutSecrets(cause)), undefined)
      })
    })
  }

  private advance({ failures, firstFailed, key, named, now, value }: Failed, error: unknown) {
    return Effect.gen({ self: this }, function* () {
      const { byWork, retry } = this
      const last = byWork.get(key)
      byWork.delete(key)
      const failure = { error, failures, now }
      let steps: Steps
      if (last !== undefined && last.failures < failures) steps = yield* stepTo(last, failure)
      else {
        const chosen = Schedule.isSchedule(retry) ? retry : retry(value, { ...named, $: identity })
        const schedule = Schedule.isSchedule(chosen) ? chosen : yield* chosen
        const first = firstFailed ?? (yield* firstFailedBy(schedule, failure))
        steps = yield* stepTo({ schedule, firstFailed: first }, failure)
      }
      if (steps.backoff !== undefined) byWork.set(key, steps)
      if (byWork.size > this.maxRemembered) byWork.delete(byWork.keys().next().value!)
      return steps.backoff
    })
  }
}

/** Runs one try of `onDead`, in the transaction that stores the dead letter. Returns whether that was stored. */
export type Bury = (onDead: Effect.Effect<unknown, unknown, any>) => Effect.Effect<boolean, unknown, any>

const withoutTransaction: Bury = (onDead) => Effect.as(Effect.timeout(onDead, onDeadMillis), false)

/**
 * Runs the `onDead` of an item, a tuple or a message, whose worker still holds it. Returns whether the dead letter is
 * stored. Without a transaction, the caller stores it afterwards, so that no crash can make the worker miss the call.
 */
export const runOnDead = (
  subject: string,
  onDead: () => Effect.Effect<unknown, unknown, any>,
  bury: Bury = withoutTransaction
): Effect.Effect<boolean, never, any> =>
  bury(Effect.suspend(() => withoutPromise("handler", onDead()))).pipe(
    Effect.sandbox,
    Effect.retry({ schedule: Schedule.exponential("1 second"), times: 3 }),
    Effect.catch((cause) => {
      const message = `${subject}: \`onDead\` failed four times, and does not run again. \`deadLetters\` lists the work`
      return Effect.as(Effect.logError(message, causeWithoutSecrets(cause)), false)
    })
  )
