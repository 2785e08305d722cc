/** Sends the calls of an RPC client, and retries each one until there is a result or its time is over. */
import * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as SchemaIssue from "effect/SchemaIssue"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import type * as Rpc from "effect/rpc/Rpc"
import * as RpcClient from "effect/rpc/RpcClient"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import { invalidInput } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { hasCallId, speaksOfOneCopy } from "../protocol/callId.ts"
import { defectOf, isUnknownCall, misunderstanding, protocolError } from "../protocol/protocolError.ts"
import { steadyMillis, withCallTimeouts } from "./callTimeouts.ts"
import { denialOf, isAnswer, untilAnswered, wasNotSent, whyUnanswered } from "./retry.ts"

/** No headers. Only calls that write have an id there, so that a retried one takes effect once. */
export const noHeaders: Readonly<Record<string, string>> = {}

/** Calls a server. */
export interface Client {
  /**
   * Retries a call until there is a result or the time is over. Then it fails with what `lost` makes of the message of
   * the last loss. A server that shuts down interrupts its calls, which counts as a loss. The result of a stream is the
   * list of all its elements, and a retry begins it anew.
   */
  readonly ask: (
    tag: string,
    payload: unknown,
    headers: Readonly<Record<string, string>>,
    lost: Lost
  ) => Effect.Effect<unknown, StoreError>
  /** Opens a stream. It fails with what `lost` makes of the message if the connection breaks. */
  readonly listen: (
    tag: string,
    payload: unknown,
    lost: Lost,
    headers?: Readonly<Record<string, string>>
  ) => Stream.Stream<unknown, StoreError>
}

/** Makes the error of a call without a response. `defect`: one side could not read the message of the other. */
type Lost = (loss: string, defect?: unknown) => StoreError

export interface Options {
  readonly group: RpcGroup.RpcGroup<any>
  /** Tags of calls that may take any time. */
  readonly waits: ReadonlySet<string>
  readonly retry: Schedule.Schedule<unknown>
  /** How long other calls are retried. */
  readonly timeoutMillis: number
}

type Send = (tag: string, payload: unknown, options: { readonly headers: Readonly<Record<string, string>> }) => unknown

/** Makes a client for the calls of `group`. Sends them with the `RpcClient.Protocol` of the context. */
export const make = ({
  group,
  retry,
  timeoutMillis,
  waits
}: Options): Effect.Effect<Client, never, RpcClient.Protocol | Scope.Scope> =>
  Effect.gen(function* () {
    const clock = yield* Clock.Clock
    const protocol = yield* withCallTimeouts(yield* RpcClient.Protocol, timeoutMillis, waits)
    const client = yield* Effect.provideService(
      RpcClient.make(group, { flatten: true, disableTracing: true }),
      RpcClient.Protocol,
      protocol
    )
    // Here the group is known only by its tags. `Collections.remote` has the types.
    const send = client as unknown as Send

    /** The error if the protocol cannot encode a payload. Then it was not sent. */
    const unencodable = (tag: string, payload: unknown): StoreError | undefined => {
      const rpc: Rpc.AnyWithProps | undefined = group.requests.get(tag)
      if (rpc === undefined) return notInLayer(tag)
      const encoded = Schema.encodeUnknownExit(protocol.codecFor(rpc.payloadSchema) as Schema.Codec<unknown>)(payload)
      return Exit.isFailure(encoded) ? invalidPayload(tag, Cause.squash(encoded.cause)) : undefined
    }

    return {
      ask: (tag, payload, headers, lost) => {
        const endMillis = waits.has(tag) ? Number.POSITIVE_INFINITY : steadyMillis(clock) + timeoutMillis
        let call: Effect.Effect<unknown, unknown>
        try {
          const sent = send(tag, payload, { headers })
          call = Stream.isStream(sent)
            ? Stream.runCollect(sent as Stream.Stream<unknown, unknown>)
            : (sent as typeof call)
        } catch (error) {
          return Effect.fail(group.requests.has(tag) ? invalidPayload(tag, error) : notInLayer(tag))
        }
        return Effect.catchCause(call, (cause) => {
          const millis = endMillis - steadyMillis(clock)
          const result = isAnswer(cause)
            ? Effect.failCause(cause)
            : millis <= 0
              ? Effect.fail(lost(whyUnanswered(cause)))
              : Effect.mapError(untilAnswered(call, retry, millis, !wasNotSent(cause)), (loss) =>
                  typeof loss === "string"
                    ? lost(loss)
                    : hasCallId(headers) && !wasNotSent(cause) && speaksOfOneCopy(loss, waits.has(tag))
                      ? lost(loss.reason.message)
                      : loss
                )
          return Effect.catchDefect(result, (defect) => {
            // The call is too long, and was not sent.
            if (StoreError.is(defect)) return Effect.fail(defect)
            const error = unencodable(tag, payload) ?? protocolError(tag, defect)
            const mayHaveWritten = hasCallId(headers) && error.reason._tag === "Denied" && !isUnknownCall(defect)
            return Effect.fail(mayHaveWritten ? lost(misunderstanding(tag, defect), defect) : error)
          })
        })
      },
      listen: (tag, payload, lost, headers = noHeaders) =>
        Stream.suspend(() => send(tag, payload, { headers }) as Stream.Stream<unknown, unknown>).pipe(
          Stream.catchCause((cause): Stream.Stream<never, StoreError> => {
            const died = defectOf(cause)
            if (died !== undefined) return Stream.fail(unencodable(tag, payload) ?? protocolError(tag, died.defect))
            return isAnswer(cause)
              ? Stream.failCause(cause)
              : Stream.fail(denialOf(cause) ?? lost(whyUnanswered(cause)))
          })
        )
    }
  })

/** The handle comes from another record than the connection. */
const notInLayer = (tag: string): StoreError =>
  invalidInput(
    `${tag} was not sent: the client's Layer has no such member. Nothing was changed. Give the Layer the same record as the remote handles`
  )

const formatIssue = SchemaIssue.makeFormatterDefault()

/** The payload does not fit the Schema of the call. */
const invalidPayload = (tag: string, error: unknown): StoreError => {
  const issue = error instanceof Error ? error.cause : undefined
  const detail = SchemaIssue.isIssue(issue) ? formatIssue(issue) : String(error)
  return invalidInput(`${tag} was not sent: ${detail}. Nothing was changed`)
}
