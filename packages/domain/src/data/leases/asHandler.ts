/**
 * What each call of a handler gets, wherever it runs: a Scope of its own, and log annotations that name its work.
 * Clients of a server use this too, so it imports nothing of the engine.
 */
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import { withoutPromise } from "../../backend/input/promises.ts"

type Annotations = Record<string, unknown>

/** Runs one call of a handler. Its Scope closes before the caller stores the outcome of the work. */
export const asHandler = <A, E, R>(
  call: Effect.Effect<A, E, R>,
  annotations: Annotations
): Effect.Effect<A, E, Exclude<R, Scope.Scope>> =>
  Effect.annotateLogs(Effect.scoped(withoutPromise("handler", call)), annotations)

/** A delivery of an item or a tuple. */
export interface NamedDelivery {
  /** The name of the item or tuple in messages, such as `item 12.0`. */
  readonly label: string
  readonly deliveries: number
}

export const deliveryAnnotations = (collection: string, { deliveries, label }: NamedDelivery): Annotations => ({
  collection,
  work: label,
  delivery: deliveries
})

/** An attempt of a job. */
export interface NamedAttempt {
  readonly id: string
  readonly attempts: number
}

export const attemptAnnotations = (queue: string, { attempts, id }: NamedAttempt): Annotations => ({
  queue,
  job: id,
  attempt: attempts
})

/** A batch has up to 1,000 jobs, whose ids would bloat each line. So only this many are named. */
const maxNamedJobs = 10

export const batchAnnotations = (queue: string, runs: ReadonlyArray<NamedAttempt>): Annotations => {
  const first = runs.slice(0, maxNamedJobs)
  return { queue, job: first.map(({ id }) => id), attempt: first.map(({ attempts }) => attempts), jobs: runs.length }
}
