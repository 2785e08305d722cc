/** What `Batcher.ts` knows of each operation: whether batching it pays, and how to convert its calls and results. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { FastParser, JsonCodec } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import type { Call, Member } from "../Kind.ts"
import { absent, failed, maxBatchCalls, maxBatchLength, payloadSchemaOf } from "./batches.ts"
import { outdated } from "../../protocol/calls/signatures.ts"
import { failuresOf, misunderstanding, unreadableValue } from "../../protocol/protocolError.ts"
import { wire } from "../../protocol/Wire.ts"
import { unreadableResult } from "../../client/Remote.ts"
import type { Take } from "../../client/takes.ts"

export type Reply = Effect.Effect<unknown, StoreError>

/** Batching starts when this many calls of a lane are in flight. */
export const minInFlight = 4

/**
 * For how many calls batching pauses: `afterOne` if a batch had to be sent with only one call, `afterRefusal` if a
 * batch was refused. Each further refusal doubles the pause, because a refusal delays the later writes.
 */
const pauseLengths = { afterOne: 64, afterRefusal: 256, max: 16_384 }

/** The calls that may share a batch: the writes of a collection, or those of one other operation. */
export class Lane {
  readonly tag: string
  /** Each key has at most one batch that is being filled. All writes of a member share one, so they are sent in order. */
  readonly key: string
  readonly isGroup: boolean
  private readonly isPointRead: boolean
  inFlight = 0
  /** Whether its last batch was large. Those callers probably return together, when no call is in flight. */
  expectsBurst = false
  /** Fewer if the last results were long. Calls whose results don't fit must run again. */
  maxCalls = maxBatchCalls
  /** How many more calls are sent alone before batching resumes. */
  paused = 0
  /** How many of its batches were refused. */
  refusals = 0
  private nextPause = pauseLengths.afterRefusal

  /** Only writes have a `pipeline`. */
  constructor(tag: string, pipeline: string | undefined, isPointRead = false) {
    this.tag = tag
    this.key = pipeline ?? tag
    this.isGroup = pipeline !== undefined
    this.isPointRead = isPointRead
  }

  /**
   * Whether a batch with this many calls is sent at once. A point read costs its client as much as its server. So an idle
   * server gets half a batch, and each side then works on one while the other has the next.
   */
  isFull(calls: number): boolean {
    return calls >= this.maxCalls || (this.isPointRead && this.inFlight === 0 && calls >= maxBatchCalls / 2)
  }

  pauseAfterOne(): void {
    this.paused ||= pauseLengths.afterOne
  }

  noteRefusal(): void {
    this.refusals++
    this.noteOutcome(false)
  }

  noteResults(results: ReadonlyArray<string>, calls: number): void {
    const present = results.filter((text) => text !== absent)
    const length = present.reduce((sum, text) => sum + text.length, 0)
    if (length > 0)
      this.maxCalls = Math.min(maxBatchCalls, 2 + Math.floor((present.length * maxBatchLength) / 2 / length))
    if (results.length === calls) this.noteOutcome(4 * present.length >= 3 * calls)
  }

  private noteOutcome(wasWorthIt: boolean): void {
    if (!wasWorthIt) this.paused = this.nextPause
    this.nextPause = Math.max(
      pauseLengths.afterRefusal,
      Math.min(pauseLengths.max, this.nextPause * (wasWorthIt ? 0.5 : 2))
    )
  }
}

const codecsOf = (member: Member, operation: Call<any, any, any>) => {
  const result = JsonCodec.of(wire(operation.success))
  return {
    encode: FastParser.encodeOption(payloadSchemaOf(member, operation)),
    decodeFast: FastParser.decodeOption(result),
    decode: Schema.decodeUnknownEffect(result),
    decodeError: Schema.decodeUnknownEffect(JsonCodec.of(failuresOf(operation.error)))
  }
}

export class BatchedOperation {
  readonly tag: string
  /** Its name in the table of its member. */
  readonly name: string
  readonly operation: Call<any, any, any>
  readonly lane: Lane
  private readonly member: Member
  private made: ReturnType<typeof codecsOf> | undefined

  constructor(tag: string, name: string, member: Member, operation: Call<any, any, any>, lane: Lane) {
    this.tag = tag
    this.name = name
    this.member = member
    this.operation = operation
    this.lane = lane
  }

  private get codecs() {
    return (this.made ??= codecsOf(this.member, this.operation))
  }

  /** Returns `undefined` if the payload is invalid, or its Schema needs an effect. */
  encode(payload: unknown): string | undefined {
    const json = this.codecs.encode(payload)
    return Option.isSome(json) ? JSON.stringify(json.value) : undefined
  }

  /**
   * Decodes a result. A call without one goes `alone`. So does a read whose result is unreadable, to get its error that
   * way. The casts hide the operation's own errors, as `Send` does for a single call.
   */
  replyOf(result: string, take: Take | undefined, alone: () => Reply): Reply {
    const { codecs, lane, member, operation, tag } = this
    if (result === absent) return alone()
    if (result.startsWith(failed))
      return Effect.matchCauseEffect(
        Effect.suspend(() => codecs.decodeError(JSON.parse(result.slice(failed.length)))),
        {
          onSuccess: Effect.fail,
          onFailure: (cause) =>
            lane.isGroup
              ? Effect.fail(outdated(tag, `the client can't read the response: ${Cause.squash(cause)}`))
              : alone()
        }
      ) as Reply
    if (operation.success === Schema.Void) return Effect.void
    const json = JSON.parse(result)
    const fast = codecs.decodeFast(json)
    if (Option.isSome(fast)) return Effect.succeed(fast.value)
    const decoded = Effect.suspend(() => codecs.decode(json) as Effect.Effect<unknown, Schema.SchemaError>)
    return Effect.catchCause(decoded, (cause) => {
      if (!lane.isGroup) return alone()
      if (take !== undefined) return Effect.fail((take.decodeError = unreadableValue(member.name, Cause.squash(cause))))
      return Effect.fail(unreadableResult(tag, misunderstanding(tag, Cause.squash(cause))))
    })
  }
}
