/**
 * The span and the log line of a handler of a job, an item or a tuple. Clients of a server use this too, so it imports
 * nothing of the engine.
 */
import type * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { TracerTimingEnabled } from "effect/References"
import type * as Tracer from "effect/Tracer"
import { messageOf, shorten } from "./describeCause.ts"
import { causeWithoutSecrets } from "../../backend/withoutSecrets.ts"

/** Characters of an error in the message of a log line. Its `Cause` is not cut. */
const maxLoggedCharacters = 1_000

/** Logs that `subject` has failed. */
export const logHandlerFailure = (
  subject: string,
  cause: Cause.Cause<unknown>,
  annotations: Record<string, unknown>
): Effect.Effect<void> => {
  const message = `${subject} failed. ${shorten(messageOf(cause), maxLoggedCharacters)}`
  // A logger may throw while it formats the cause. The message is then logged without the cause.
  const logged = Effect.catchCause(Effect.logWarning(message, causeWithoutSecrets(cause)), () =>
    Effect.logWarning(message)
  )
  return Effect.annotateLogs(logged, annotations)
}

/** Ends the current span if `self` fails. `Effect.withSpan` would hand the original errors to the tracer. */
export const endingSpanWithoutSecrets = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.onError(self, (cause) =>
    Effect.withFiber((fiber) => {
      const { span } = fiber.cache
      // The span has begun by the process's own clock, too.
      const nanos = fiber.getRef(TracerTimingEnabled) ? fiber.getRef(Clock.Clock).currentTimeNanosUnsafe() : 0n
      if (span?._tag === "Span") span.end(nanos, Exit.failCause(causeWithoutSecrets(cause)))
      return Effect.void
    })
  )

/** Runs a handler in a span that begins a new trace. As a child of the worker's span, its trace would never end. */
export const inHandlerSpan = <A, E, R>(
  collection: string,
  id: string,
  self: Effect.Effect<A, E, R>,
  attributes: Record<string, unknown>,
  links?: ReadonlyArray<Tracer.SpanLink>
): Effect.Effect<A, E, R> =>
  Effect.withSpan(endingSpanWithoutSecrets(self), `process ${collection}`, {
    kind: "consumer",
    root: true,
    captureStackTrace: false,
    links,
    attributes: {
      "messaging.system": "weft",
      "messaging.operation.type": "process",
      "messaging.destination.name": collection,
      "messaging.message.id": id,
      ...attributes
    }
  })
