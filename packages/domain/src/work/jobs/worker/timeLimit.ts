/**
 * Enforces the `timeout` of a job on its handler. Clients of a server use this too, so it imports nothing of the
 * engine.
 */
import * as Effect from "effect/Effect"
import { JobTimedOut } from "../types/JobTypes.ts"

/** Interrupts a handler after `timeoutMillis`, waits until it has ended, and fails. */
export const withTimeLimit = <A, E, R>(
  handler: Effect.Effect<A, E, R>,
  id: string,
  timeoutMillis: number | undefined
): Effect.Effect<A, E | JobTimedOut, R> => {
  if (timeoutMillis === undefined || timeoutMillis >= Number.MAX_VALUE) return handler
  const message = `The handler of job ${JSON.stringify(id)} ran for longer than its timeout of ${timeoutMillis} ms, and was interrupted`
  return Effect.timeoutOrElse(handler, {
    duration: timeoutMillis,
    orElse: () => Effect.fail(new JobTimedOut({ id, message, timeoutMillis }))
  })
}
