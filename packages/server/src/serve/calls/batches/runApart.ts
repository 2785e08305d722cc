/**
 * Runs a batch of reads, queries, or requests or releases of locks. These calls only share a request: each runs *apart*,
 * with its own transaction and permission check, as it would alone.
 *
 * They may run twice. So the response leaves out a call that waits, is slow, or has a long result or a transient error,
 * and its client sends it alone. A request for a lock keeps its place in the queue meanwhile.
 */
import * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import type * as Scope from "effect/Scope"
import { monotonicMillis, OnWait } from "@weft/domain/internal"
import { hasCode } from "@weft/domain/internal/errors"
import { refusals } from "../../../auth/refusals.ts"
import { reportDenial } from "../../../auth/withRefusals.ts"
import { absent, type BatchPayload, maxBatchLength } from "../../../collections/batches/batches.ts"
import type { Call, Member } from "../../../collections/Kind.ts"
import type { Call as Request } from "../middleware.ts"
import { finalErrorOf, type Outcome } from "../outcomes.ts"
import type { AnyEffect } from "../PipelinedCall.ts"
import { codecsOf } from "./codecs.ts"
import { abandon, busyLimit, untilStalled } from "./patience.ts"
import { CallSpans, serverSpanOf } from "./spans.ts"

/** The client must see `Outdated` as the failure of a request, to notice that its Schemas differ. */
const isResult = (cause: Cause.Cause<unknown>): boolean =>
  Option.exists(finalErrorOf(cause), (error) => !hasCode(error, "Outdated"))

/** Returns the function that runs the batches of an operation. `hasServerSpans` is the server's option `traces`. */
export const apartRunner = (
  label: string,
  member: Member,
  operation: Call<any, any, any>,
  hasServerSpans: boolean,
  scope: Scope.Scope
) => {
  const { decode, encode } = codecsOf(member, operation)
  const isLock = operation.mode === "wait"
  const reportError = reportDenial(refusals())
  const spanOptions = () => ({ name: label, options: hasServerSpans ? [serverSpanOf(label)] : [] })
  const textOf = (outcome: Outcome<unknown>): AnyEffect<string> => {
    if (Exit.isSuccess(outcome)) return encode(outcome)
    if (!isResult(outcome.cause)) return Effect.failCause(outcome.cause)
    return Effect.andThen(reportError(Cause.squash(outcome.cause)), encode(outcome))
  }

  return (
    { calls, spans }: BatchPayload,
    request: Request,
    run: (payload: unknown) => AnyEffect
  ): AnyEffect<ReadonlyArray<string>> =>
    Effect.withFiber((parent) => {
      if (calls.length === 0) return Effect.succeed([])
      const traces = CallSpans.of(parent, spans, spanOptions)
      const results = calls.map(() => absent)
      const done = Deferred.makeUnsafe<void>()
      const ended = new Set<number>()
      const clock = parent.getRef(Clock.Clock)
      const [sinceMillis, isTooBusy] = [monotonicMillis(clock), busyLimit()]
      let length = 0
      const end = (index: number, text: string): void => {
        if (ended.has(index)) return
        ended.add(index)
        if ((length += text.length) <= maxBatchLength) results[index] = text
        if (ended.size === calls.length) Deferred.doneUnsafe(done, Exit.void)
      }
      const call = (text: string, index: number): AnyEffect<string> => {
        if (text === absent || length > maxBatchLength || isTooBusy(monotonicMillis(clock) - sinceMillis))
          return Effect.succeed(absent)
        return Effect.flatMapEager(decode(text), (payload) =>
          Effect.flatMap(Effect.exit(traces?.once(index, run(payload)) ?? run(payload)), textOf)
        )
      }
      const open = calls.flatMap((text, index) => {
        // Transactions are faster if they have the same context. The cast is right, because that has all services.
        const context = isLock ? Context.add(parent.context, OnWait, () => end(index, absent)) : parent.context
        const fiber = Effect.runForkWith(context as Context.Context<any>)(Effect.suspend(() => call(text, index)))
        fiber.addObserver((exit) => end(index, Exit.isSuccess(exit) ? exit.value : absent))
        return fiber.pollUnsafe() === undefined ? [fiber] : []
      })
      // A slow call holds up nobody until another has ended. A call for a lock waits only for the store.
      const stalled = () =>
        untilStalled(
          member.store!,
          () => ended.size,
          () => ended.size === 0
        )
      const isBounded = Deferred.isDoneUnsafe(done) || isLock || operation.isKeepAlive === true
      const all = isBounded ? Deferred.await(done) : Effect.raceFirst(Deferred.await(done), stalled())
      return Effect.onExitPrimitive(
        Effect.map(all, () => [...results]),
        () => void open.forEach((fiber) => abandon(fiber, request, scope))
      )
    })
}
