/** Undoes a take whose result does not reach its caller, whether it was sent alone or in a group. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import { extendBudget } from "@weft/domain/internal"
import { type Outages, RetriesInOutages } from "@weft/domain/internal/client"
import { commitUnknown, isOutage, isStoreFailure } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { type CallId, deduplicationMillis, shownId } from "../protocol/calls/callId.ts"
import type { HeldId } from "./calls/CallIds.ts"
import type { Client } from "./calls/calls.ts"
import { noResponse, whyNoResponse } from "./calls/retry.ts"
import type { Connection } from "./ClientSession.ts"

export interface Take {
  readonly tag: string
  /** Its own id, or that of its group once it has joined one. */
  held: HeldId | undefined
  /** Its position in its group. */
  index?: number
  /** Whether a server may have run it under this id. */
  readonly wasSent: () => boolean
  /** Set if one side could not decode the other's message. The caller gets this error once the take is requeued. */
  decodeError?: StoreError
}

type Reply = Effect.Effect<unknown, StoreError>

/** Runs the effect that gets a take's result for the caller `fiber`, and releases the take's id. */
export type Deliver = (take: Take, fiber: Fiber.Fiber<unknown, unknown>, reply: Reply) => Reply

/** Whether a call has failed because its result is too long for one response. */
export const isTooLong = (error: unknown): boolean =>
  StoreError.is(error) && error.reason._tag === "LimitExceeded" && error.reason.limit === "maxFrameBytes"

export const unknownOutcome = (tag: string, id: CallId, loss: string): StoreError => {
  const [name, operation] = tag.split(/\.(?=call(?:WithKey)?$)/)
  const advice =
    operation === "callWithKey"
      ? "Retry with the same idempotency key to get its outcome"
      : "Check what it should have changed before you retry"
  return commitUnknown(
    `${name} was sent but got no response: ${loss}. It took effect once or not at all. ${advice}`,
    shownId(id)
  )
}

export const makeDeliver = (
  { ask, grace, retry, timeoutMillis }: Client,
  connection: Connection,
  outages: Outages
): Deliver => {
  const askRequeue = ({ held, index, tag }: Take, unknown?: (loss: string) => StoreError) =>
    ask(`${tag.slice(0, tag.lastIndexOf("."))}.requeue`, { ...held!.id, index }, { unknown })
  const inBackground = <A, E>(requeue: Effect.Effect<A, E>) => grace.addRequeue(connection.fork(requeue))
  const mayBeEvicted = ({ held }: Take) =>
    connection.clock.currentTimeMillisUnsafe() - held!.sinceMillis > deduplicationMillis

  /**
   * Undoes a take that got no response, as soon as a server responds. It then fails with `Unavailable`, so that the
   * caller can safely take again. If the undo is not certain, it fails with the original `error`.
   */
  const undoUnknown = (take: Take, error: StoreError) =>
    Effect.flatMap(Effect.isSuccess(outages.retry(askRequeue(take))), (isUndone) =>
      Effect.fail(isUndone && !mayBeEvicted(take) ? noResponse(take.tag, "it timed out") : error)
    )

  /**
   * Asks the server to requeue what a take has taken, because the result will not reach the caller. Usually that
   * caller was interrupted. It then sees no errors, so a failure of the requeue is also logged.
   */
  const requeue = (take: Take) => {
    const { held, tag } = take
    const lost = (loss: string) => unknownOutcome(tag, held!.id, loss)
    const warn = (why: string) =>
      Effect.logWarning(
        `The result of ${tag} did not reach its caller, and its requeue is not confirmed: ${why}. Anything that the call took may be lost. For items that must not be lost, use process`
      )
    const asked = askRequeue(take, lost)
    const retryUntilRequeued = Effect.timeoutOption(outages.retry(asked, isOutage), deduplicationMillis)
    const schedule = Schedule.upTo(retry, { duration: timeoutMillis() })
    const requeued = Effect.retry(asked, { schedule, while: isOutage }).pipe(
      Effect.onError((cause) => warn(Cause.hasFails(cause) ? whyNoResponse(cause) : "the client was closed")),
      Effect.tapError((error) => (error.isOutage ? Effect.sync(() => inBackground(retryUntilRequeued)) : Effect.void)),
      Effect.mapError((error) => (isStoreFailure(error) ? lost(error.reason.message) : error)),
      Effect.andThen(() => {
        grace.noteResponse()
        held!.release()
        return mayBeEvicted(take) ? warn("the servers may have forgotten the call") : Effect.void
      })
    )
    return Effect.suspend(() =>
      grace.wait(
        Fiber.join(inBackground(requeued)),
        Effect.failSync(() => lost("its requeue continues in the background"))
      )
    )
  }

  return (take, fiber, reply) => {
    let isRequeued = false
    const isUnknown = (error: StoreError) =>
      error.mayHaveTakenEffect && take.wasSent() && take.decodeError === undefined && fiber.getRef(RetriesInOutages)
    const known = Effect.catchIf(reply, isUnknown, (error) => undoUnknown(take, error))
    const delivered = Effect.onExitPrimitive(known, (exit) => {
      if (Exit.isSuccess(exit)) grace.noteResponse()
      extendBudget(fiber)
      const isUndelivered =
        Exit.hasInterrupts(exit) ||
        take.decodeError !== undefined ||
        Option.exists(Exit.findErrorOption(exit), isTooLong)
      if (!isUndelivered || !take.wasSent()) return void take.held?.release()
      return Effect.map(requeue(take), () => void (isRequeued = true))
    })
    // If two Schemas differ only in code, the server may have taken an item that this process can't read
    // (`readFirst.ts`). That item has been requeued by now.
    return Effect.mapError(delivered, (error) => (isRequeued ? (take.decodeError ?? error) : error))
  }
}
