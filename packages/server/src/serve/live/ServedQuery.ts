/** A query of the API, as the server of live queries sees it: it decodes payloads, and encodes results. */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { memoize } from "effect/Function"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { readOnly } from "@weft/domain/internal"
import type { StoreKey } from "@weft/domain/unstable"
import { invalidInput, isStoreFailure, limitExceeded } from "@weft/domain/internal/errors"
import { Store, type StoreShape } from "@weft/domain/Store"
import { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { causeWithoutSecrets, typedErrorWithoutSecrets, withFramesOf } from "@weft/domain/internal/client"
import { noticingIdentity, visibleCaller } from "../../auth/visibleCaller.ts"
import type { PartitionRef, QueryBody } from "../../collections/Kind.ts"
import { checkedPayload, refusalOf } from "../../collections/writes/sentFields.ts"
import { errorPrefix, valuePrefix } from "../../protocol/live/liveFrames.ts"
import { maxFrameBytes } from "../../protocol/messageSize.ts"
import { failuresOf, protocolError } from "../../protocol/protocolError.ts"
import { countFailure } from "../errors/countFailure.ts"
import { closedAsUnavailable, reportingDefects } from "../errors/defects.ts"
import { failForCaller, redactErrors } from "../errors/redactErrors.ts"
import type { MaySee } from "../errors/visibility.ts"
import { type Encoder, encoderOf } from "./encodeResult.ts"
import type { ResultText } from "./ResultText.ts"
import type { Payload } from "../../protocol/calls/payloads.ts"

/** How a run has ended. `None`: it would wait, by `Tx.retry`. */
export type Outcome = Exit.Exit<Option.Option<unknown>, unknown>

/** The body of a transaction that runs a query for one payload. */
export interface Body {
  readonly run: Effect.Effect<Outcome, StoreError, any>
  /** The store of the transaction, if the query names its partition. */
  readonly partition: StoreShape | undefined
}

/** Returns the store and the services of a query's partition, or `undefined` for those of the server. */
export type OpenPartition = (
  partition: PartitionRef | undefined
) => Effect.Effect<Context.Context<Store> | undefined, StoreError>

/**
 * The maximum number of characters in a result. A frame escapes the text, which can double its length. A frame that is
 * too long would end all queries of its client, so a longer result fails only its own query.
 */
const maxTextLength = maxFrameBytes / 2

/** The text of an error that every query can have. */
export const failureText: (error: unknown) => Effect.Effect<ResultText> = encoderOf(
  "error",
  errorPrefix,
  failuresOf(undefined)
)

/** Memoized, so that the servers of all tenants share the codec of a payload. */
const decoderOf = memoize((payload: Payload) =>
  Schema.decodeUnknownEffect(Schema.fromJsonString(checkedPayload(payload, true)))
)

export class ServedQuery {
  /** For logs and errors. */
  readonly label: string
  /** The name that permissions refer to. */
  readonly name: string
  readonly lifetimeMillis: number | undefined
  /**
   * The query's `authorize`, as a query of its own. If it succeeds, the subscriber may have the result. If it fails,
   * the subscriber gets that error instead.
   */
  readonly authorization: ServedQuery | undefined
  /** Tells whether a subscriber gets the `details` of an error. */
  readonly maySee: MaySee
  private readonly query: QueryBody<unknown, unknown, unknown>
  private readonly decode: (json: string) => Effect.Effect<unknown, StoreError>
  private readonly failForCaller: ReturnType<typeof failForCaller>
  private readonly valueText: Encoder
  private readonly errorText: (cause: Cause.Cause<unknown>) => Effect.Effect<ResultText>

  constructor(tag: string, query: QueryBody<unknown, unknown, unknown>, maySee: MaySee) {
    this.label = `${tag}.live`
    this.name = query.name
    this.lifetimeMillis = query.lifetimeMillis
    this.query = query
    this.maySee = maySee
    this.failForCaller = failForCaller(this.label, maySee)
    const decode = decoderOf(query.payload)
    this.decode = (json) =>
      Effect.matchEffect(decode(json), {
        onFailure: (error) => protocolError(this.label, error),
        onSuccess: (input) => refusalOf(this.name, input) ?? Effect.succeed(input)
      })
    this.authorization =
      query.authorize &&
      new ServedQuery(tag, { ...query, success: Schema.Void, body: query.authorize, authorize: undefined }, maySee)
    this.valueText = encoderOf("result", valuePrefix, query.success)
    const failures = failuresOf(query.error)
    const errorText = encoderOf("error", errorPrefix, failures)
    const redact = redactErrors(this.label)
    this.errorText = Effect.fnUntraced(function* (cause) {
      const error = typedErrorWithoutSecrets(failures, Cause.squash(cause))
      const redacted = yield* redact(error, cause)
      const text = yield* errorText(redacted)
      if (redacted !== error) text.details = { error, text: yield* errorText(closedAsUnavailable(error)) }
      return text
    })
  }

  /**
   * Returns the body of a transaction that runs the query for a payload. If the query waits or fails, the body returns
   * that as its `Outcome`. So the transaction succeeds, and each outcome has a version and a read set. Only a failure
   * of the store fails it.
   */
  bodyOf(payload: string, open: OpenPartition): Effect.Effect<Body, StoreError, any> {
    // Decoding the payload may ask who the caller is, and put that into the input. The result is then personal. So in
    // that case the body asks for the caller too, which keeps its runs from being shared.
    let isPersonal = false
    const decoded = noticingIdentity(this.decode(payload), () => (isPersonal = true))
    return Effect.flatMap(decoded, (input) => {
      const body = this.query.body(input)
      const run = Effect.asSome(readOnly(isPersonal ? Effect.andThen(visibleCaller, body) : body, this.name))
      const ended = Effect.flatMap(Effect.exit(Tx.orElse(run, () => Effect.succeedNone)), (outcome) => {
        const error = Option.getOrUndefined(Exit.findErrorOption(outcome))
        return StoreError.is(error) && isStoreFailure(error) ? Effect.fail(error) : Effect.succeed(outcome)
      })
      // The partition may depend on the user. That alone does not make the result personal, so the users of a partition
      // share it.
      const services = Effect.flatMap(
        Effect.suspend(() => this.query.locatePartition?.(input) ?? Effect.undefined),
        open
      )
      return Effect.map(
        Effect.catchDefect(Effect.catch(services, this.failForCaller), this.failOnPartitionDefect),
        (found) => ({
          run: found === undefined ? ended : Effect.provideContext(ended, found),
          partition: found && Context.get(found, Store)
        })
      )
    })
  }

  /**
   * Turns a defect in the option `partition` into an error. The defect would end all queries of the client, again and
   * again.
   */
  private readonly failOnPartitionDefect = (defect: unknown): Effect.Effect<never, StoreError> => {
    const message = `${this.label} can't find its partition because of a defect. No result was returned. See the server log`
    return Effect.andThen(Effect.logError(message, causeWithoutSecrets(Cause.die(defect))), invalidInput(message))
  }

  /**
   * Encodes an outcome as the text for clients, and logs it if it is a defect. Returns `undefined` for a query that
   * would wait. `earlier` is an earlier text of this query, whose unchanged items are reused.
   */
  textOf(
    outcome: Outcome,
    earlier: ResultText | undefined,
    store: StoreKey<any>
  ): Effect.Effect<ResultText | undefined> {
    const encoded: Effect.Effect<ResultText | undefined> = Exit.isSuccess(outcome)
      ? Option.match(outcome.value, {
          onNone: () => Effect.undefined,
          onSome: (value) => this.valueText(value, earlier)
        })
      : Cause.hasFails(outcome.cause) && !Cause.hasDies(outcome.cause)
        ? this.errorText(outcome.cause)
        : Effect.die(Cause.squash(outcome.cause))
    const count = (cause: Cause.Cause<unknown>) => countFailure(store, this.name, cause)
    const counted = Exit.isFailure(outcome)
      ? Effect.andThen(
          count(outcome.cause),
          Effect.catchCause(encoded, (died) => Effect.failCause(withFramesOf(outcome.cause, died)))
        )
      : Effect.onError(encoded, (cause) => count(cause))
    const refuse = (error: StoreError) => Effect.andThen(count(Cause.fail(error)), failureText(error))
    return Effect.matchEffect(reportingDefects<ResultText | undefined, never, never>(this.label, counted), {
      onFailure: failureText,
      onSuccess: (result) =>
        result !== undefined && result.length > maxTextLength
          ? refuse(tooLong(this.label, result.length))
          : Effect.succeed(result)
    })
  }
}

const tooLong = (label: string, length: number): StoreError =>
  limitExceeded(
    `The result of ${label} has ${length} characters, more than the ${maxTextLength} of a live query. It was not sent. Read with a limit`,
    { limit: "maxFrameBytes", max: maxTextLength, actual: length }
  )
