/**
 * The calls of a group (`runGroup.ts`): how each is decoded and run, and with which others it may commit. That differs
 * between functions, which run code of the application, and collections, whose operations wait only for the store.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import {
  asReader,
  type Attempt,
  type Contested,
  dependsOn,
  hasRedacted,
  needsOwnTransaction,
  sharesContent
} from "@weft/domain/internal"
import { typedErrorWithoutSecrets } from "@weft/domain/internal/client"
import { type BatchPayload, batchRefused, sharingOf } from "../../../collections/batches/batches.ts"
import type { Call, Member } from "../../../collections/Kind.ts"
import type { CallId } from "../../../protocol/calls/callId.ts"
import { writes } from "../../../protocol/calls/Mode.ts"
import { signatureHeader } from "../../../protocol/calls/signatures.ts"
import { asFunction } from "../../errors/advice.ts"
import type { MemberCall } from "../../MemberCall.ts"
import { refusingDisputedNulls } from "../../schemas/nullMeanings.ts"
import { markArguments } from "../../schemas/partialArguments.ts"
import { requireCompatible } from "../../schemas/verdicts.ts"
import { makeOncePerKey, takenTextOf } from "../idempotency.ts"
import type { Call as Request } from "../middleware.ts"
import type { Outcome } from "../outcomes.ts"
import type { AnyEffect } from "../PipelinedCall.ts"
import { type Codecs, codecsOf } from "./codecs.ts"

export interface GroupCalls {
  /** The payloads. Empty if they must go alone. */
  readonly texts: ReadonlyArray<string>
  /** Whether they are calls of a function. Its body may be slow, and its declared errors are results. */
  readonly isFunction: boolean
  /** Whether the later calls may run before one that must go alone. */
  readonly maySkip: boolean
  readonly timeoutMillis: number
  /** Whether their outcomes must be encrypted in the store. */
  readonly isSecret: boolean
  labelOf(index: number): string
  decode(index: number): AnyEffect
  run(payload: unknown, index: number): AnyEffect
  encode(outcome: Outcome<unknown>, index: number): AnyEffect<string>
  /** Whether the branch of a call must commit after an earlier attempt (`sharedCommits.ts`). */
  dependsOn(branch: Attempt, earlier: Attempt): boolean
  needsOwnTransaction?(branch: Attempt): boolean
  /** Wraps each subgroup. */
  around?(subgroup: () => AnyEffect): AnyEffect
  /** Set if the calls have idempotency keys. Returns the stored outcome for a key, or stores that of `next`. */
  readonly oncePerKey?:
    | ((payload: unknown, next: AnyEffect<Outcome<unknown>>) => AnyEffect<Outcome<unknown>>)
    | undefined
  /**
   * Equal takes would all find the same item, so each begins only in its turn. If a call repeats a take of the subgroup
   * that begins with the call `from`, returns what must precede it then.
   */
  beforeRepeatedTake?(index: number, from: number): AnyEffect<unknown> | undefined
  /** Returns what the branch of a call has taken, for a requeue. */
  takenBy?(branch: Attempt, index: number): string
  /** If the last run of a call has found that its client must try again, returns the data that has changed. */
  missOf?(index: number): Contested | undefined
}

/** One copy of a group, as its handler has received it. */
export interface Received {
  readonly payload: BatchPayload
  readonly request: Request
  readonly id: CallId
  readonly fiber: Fiber.Fiber<unknown, unknown>
  readonly newCall: () => MemberCall
}

const isSecret = ({ error, success }: Pick<Call<any, any, any>, "error" | "success">): boolean =>
  hasRedacted(success.ast) || (error !== undefined && hasRedacted(error.ast))

export const callsOfFunction = (label: string, member: Member, operation: Call<any, any, any>) => {
  const { error, inGroup, isUnordered = false, keyOf, success } = operation
  const { decode, encode } = codecsOf(member, operation)
  const { name, store } = member
  const oncePerKey = makeOncePerKey({ label, name, store: store!, success, error, takes: false }, false)
  const common = { isFunction: true, isSecret: isSecret(operation), timeoutMillis: inGroup?.timeoutMillis ?? Infinity }
  return ({ fiber, id, payload: { calls, operations }, request }: Received): GroupCalls => {
    const signature = request.headers[signatureHeader]
    return {
      ...common,
      texts: inGroup === undefined ? [] : calls,
      // A client of protocol 5 names no operations, and would take a skipped call for a success.
      maySkip: isUnordered && operations !== undefined,
      labelOf: () => label,
      decode: (index) => decode(calls[index]!),
      run: (payload: any) => {
        const args = keyOf ? payload.args : payload
        markArguments(member, request.client, signature, args)
        const own = inGroup!.run(args)
        return error === undefined ? own : Effect.mapError(own, (each) => typedErrorWithoutSecrets(error, each))
      },
      encode,
      dependsOn,
      needsOwnTransaction,
      around: (subgroup) =>
        Effect.andThen(
          signature === undefined ? Effect.void : requireCompatible(member, signature),
          asReader(asFunction(subgroup), request.pipelined)
        ),
      // Each subgroup has checked the permission already.
      oncePerKey:
        keyOf && ((payload, next) => oncePerKey(fiber, { id, key: keyOf(payload), authorize: (run) => run }, next))
    }
  }
}

/** `tag` is the member's name in the API. */
export const callsOfCollection = (tag: string, member: Member) => {
  const hasSecrets = Object.values(member.table).some((operation) => writes(operation.mode) && isSecret(operation))
  const rows = new Map<string, Codecs & { readonly label: string; readonly operation: Call<any, any, any> }>()
  /** Returns `undefined` unless the member has such an operation, and its permission is that of the group. */
  const rowOf = (name: string) => {
    const operation = Object.hasOwn(member.table, name) ? member.table[name]! : undefined
    if (operation === undefined || operation.mode === "feed" || sharingOf(member, operation) !== "group") return
    return rows.getOrInsertComputed(name, () => ({
      ...codecsOf(member, operation),
      label: `${tag}.${name}`,
      operation: refusingDisputedNulls(member, operation)
    }))
  }
  return ({ fiber, newCall, payload: { calls, operations = [] }, request }: Received): GroupCalls => {
    const own = calls.map((_, index) => rowOf(operations[index] ?? ""))
    /** The last run of each call. */
    const runs: Array<MemberCall> = []
    const decode = (index: number) => own[index]?.decode(calls[index]!) ?? Effect.fail(batchRefused)
    // On a store of this host, a prefetch costs more than it saves.
    const isDistant = Context.getUnsafe(fiber.context, member.store!).capabilities.reach === "network"
    /** For each take, a text that equal ones share. */
    const takes = calls.map((text, i) => (own[i]?.operation.mode === "take" && text ? operations[i] + text : undefined))
    const repeats = (index: number, from: number) =>
      takes[index] !== undefined && takes.indexOf(takes[index], from) < index
    const decoded = new Map<string | undefined, unknown>()
    const decodeTake = (index: number) =>
      decoded.has(takes[index])
        ? Effect.succeed(decoded.get(takes[index]))
        : Effect.mapEager(decode(index), (payload) => decoded.getOrInsert(takes[index], payload))
    return {
      texts: calls,
      isFunction: false,
      maySkip: false,
      timeoutMillis: Infinity,
      isSecret: hasSecrets,
      labelOf: (index) => own[index]?.label ?? tag,
      decode: (index) => (takes[index] === undefined ? decode(index) : decodeTake(index)),
      run: (payload, index) => {
        const call = (runs[index] = newCall())
        call.pipelined = request.pipelined
        call.position = index
        return own[index]!.operation.run(payload, call)
      },
      encode: (outcome, index) => own[index]!.encode(outcome),
      dependsOn: sharesContent,
      beforeRepeatedTake: (index, from) => {
        if (!repeats(index, from)) return undefined
        const prefetch = isDistant ? own[index]!.operation.prefetch : undefined
        if (prefetch === undefined) return Effect.void
        const indexes = takes.flatMap((take, i) => (i >= from && take && own[i] === own[index] ? i : []))
        if (indexes.find((i) => repeats(i, from)) !== index) return Effect.void
        // A take that can't be prefetched fails by itself.
        return Effect.ignore(Effect.flatMap(Effect.forEach(indexes, decodeTake), (all) => prefetch(all, newCall())))
      },
      takenBy: (branch, index) => (takes[index] === undefined ? "" : (runs[index]!.taken ?? takenTextOf(branch))),
      missOf: (index) => runs[index]?.miss
    }
  }
}
