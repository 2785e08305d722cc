/**
 * Runs a *group*: the batch (`collections/batches/batches.ts`) of a function's calls.
 *
 * The calls commit in subgroups (`Subgroup.ts`), usually one or a few. The transaction of each subgroup reads the
 * group's stored outcome, runs the calls that come next, and adds their results (`progress.ts`). So each call takes
 * effect once, whichever copy of the group runs it. The next subgroup begins as soon as the commit before it is queued.
 * It reads that outcome speculatively, and so joins the same round trip, and fails if that commit fails.
 *
 * A group *stops* at a call that must go alone, after any final error, and if its client withdraws it. The calls before
 * that point keep their results, and the client sends the others alone.
 */
import * as Cause from "effect/Cause"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import {
  asReader,
  attemptOf,
  countAsCalls,
  countRuns,
  hasRedacted,
  IsAudited,
  JsonCodec,
  monotonicMillis,
  transact
} from "@weft/domain/internal"
import { isTraced, typedErrorWithoutSecrets } from "@weft/domain/internal/client"
import { commitUnknown, hasCode } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import type { Authorize } from "../../../auth/permitted.ts"
import {
  absent,
  type BatchPayload,
  batchRefused,
  batchTag,
  failed,
  isBatchRefused
} from "../../../collections/batches/batches.ts"
import type { Call, Member } from "../../../collections/Kind.ts"
import {
  type CallId,
  clockSkew,
  fromHeaders,
  late,
  maxAgeMillis,
  maxLeadMillis,
  shownId
} from "../../../protocol/calls/callId.ts"
import { signatureHeader } from "../../../protocol/calls/signatures.ts"
import { defectOf, failuresOf, Withdrawn } from "../../../protocol/protocolError.ts"
import { asFunction } from "../../errors/advice.ts"
import { markArguments } from "../../schemas/partialArguments.ts"
import { requireCompatible } from "../../schemas/verdicts.ts"
import { makeOncePerKey } from "../idempotency.ts"
import type { Call as Request } from "../middleware.ts"
import { finalErrorOf, type Outcome } from "../outcomes.ts"
import { type AnyEffect, outOfOrder } from "../PipelinedCall.ts"
import { codecsOf } from "../runBatch.ts"
import { entryOf, type LastCall, storedCalls } from "../storedCalls.ts"
import { type Group, Subgroup } from "./Subgroup.ts"
import { fromText, notBegun, type Progress, toText } from "./progress.ts"
import { CallSpans } from "./spans.ts"

/** After this many attempts, a subgroup has only one call. It then competes with other transactions as that call would. */
const maxSharedAttempts = 4

/** How long a group waits for the call before it, whose keys it probably shares. Slow bodies must still overlap. */
const maxWaitMillis = 10

/** Whether the calls that are left may fare better alone, or need that path for their errors. */
const stopsGroup = (cause: Cause.Cause<unknown>): boolean => {
  const error = Cause.squash(cause)
  if (isBatchRefused(error)) return false
  const isOfCalls = hasCode(error, "Contended") || hasCode(error, "Overtaken") || defectOf(cause) !== undefined
  return isOfCalls || Option.isSome(finalErrorOf(cause))
}

/** What all groups of one operation share. `hasServerSpans` is the server's option `traces`. */
const setUp = (
  label: string,
  member: Member,
  single: Call<any, any, any>,
  hasServerSpans: boolean,
  scope: Scope.Scope
) => {
  const { error, success } = single
  const store = member.store!
  const { decode, encode } = codecsOf(single, true)
  const encodeError = Schema.encodeUnknownEffect(JsonCodec.of(failuresOf(error)))
  const ofServer = { kind: "server", attributes: { "rpc.system.name": "effect_rpc", "rpc.method": label } } as const
  return {
    label,
    member,
    single,
    scope,
    store,
    decode,
    encode: (outcome: Outcome<unknown>): AnyEffect<string> =>
      Exit.isSuccess(outcome)
        ? encode(outcome.value)
        : Effect.mapEager(encodeError(Cause.squash(outcome.cause)), (json) => failed + JSON.stringify(json)),
    entries: storedCalls(store),
    streak: { length: 0 },
    oncePerKey: makeOncePerKey({ label, name: member.name, store, success, error, takes: false }, false),
    isSecret: hasRedacted(success.ast) || (error !== undefined && hasRedacted(error.ast)),
    spanOptions: [...(hasServerSpans ? [ofServer] : []), { attributes: { "weft.store": store.key } }]
  }
}

/** One copy of a group. */
class GroupCopy implements Group {
  private readonly shared: ReturnType<typeof setUp>
  private readonly request: Request
  private readonly id: CallId
  private readonly entry: string
  private readonly authorize: Authorize
  private readonly spans: CallSpans | undefined
  /** The furthest progress that this copy has seen committed. */
  private known: Progress = notBegun
  readonly store: Group["store"]
  readonly calls: Group["calls"]
  readonly decode: Group["decode"]
  readonly encode: Group["encode"]
  readonly oncePerKey: Group["oncePerKey"]
  readonly causes: Group["causes"] = []
  readonly streak: Group["streak"]
  lastSingle: Group["lastSingle"]
  busyMillis = 0
  wastedRuns = 0
  deadlineMillis = Infinity

  constructor(
    shared: ReturnType<typeof setUp>,
    { calls, spans }: BatchPayload,
    request: Request,
    id: CallId,
    authorize: Authorize,
    fiber: Fiber.Fiber<unknown, unknown>
  ) {
    const { inGroup, keyOf } = shared.single
    this.shared = shared
    this.request = request
    this.id = id
    this.entry = entryOf(fiber, id.series)
    this.authorize = authorize
    this.spans =
      spans !== undefined || isTraced(fiber) ? new CallSpans(shared.label, shared.spanOptions, spans) : undefined
    this.store = shared.store
    this.streak = shared.streak
    this.calls = inGroup === undefined ? [] : calls
    this.decode = shared.decode
    this.encode = shared.encode
    // Each subgroup has checked the permission already.
    this.oncePerKey =
      keyOf && ((payload, next) => shared.oncePerKey(fiber, { id, key: keyOf(payload), authorize: (run) => run }, next))
  }

  body(payload: any, index: number): AnyEffect {
    const { member, single } = this.shared
    const { client, headers } = this.request
    const args = single.keyOf ? payload.args : payload
    markArguments(member, client, headers[signatureHeader], args)
    const { error } = single
    const own = single.inGroup!.run(args)
    const shown = error === undefined ? own : Effect.mapError(own, (each) => typedErrorWithoutSecrets(error, each))
    return this.spans?.around(index, shown) ?? shown
  }

  /** Its body still runs, so it counts towards `maxCalls`, and a server that stops waits for it. */
  adopt(fiber: Fiber.Fiber<unknown, unknown>): void {
    this.request.countUntilEnd?.(Fiber.runIn(fiber, this.shared.scope))
  }

  respond(): AnyEffect {
    const { calls, id, request } = this
    const { pipelined } = request
    if (id.isWithdrawal === true) return Effect.andThen(this.stop(), Effect.fail(new Withdrawn()))
    const stopped = outOfOrder(
      pipelined,
      Effect.flatMap(this.stop(), () => this.results())
    )
    if (calls.length === 0) return stopped
    const all: AnyEffect = Effect.suspend(() =>
      this.known.state === "open" ? Effect.andThen(this.advance(this.known.results.length, 0), all) : this.results()
    )
    const ordered =
      pipelined === undefined
        ? all
        : Effect.andThen(
            Effect.timeoutOption(pipelined.untilEarlierWrite(), maxWaitMillis),
            pipelined.retryingIfEarly(all)
          )
    const settled = Effect.mapError(
      Effect.catchCauseIf(ordered, stopsGroup, () => stopped),
      (error) => this.errorFor(error)
    )
    const { causes, spans } = this
    const exitOf = (index: number) => (causes[index] === undefined ? Exit.void : Exit.failCause(causes[index]))
    if (spans === undefined) return settled
    return Effect.onExit(settled, () => spans.end((i) => (i < this.known.results.length ? exitOf(i) : undefined)))
  }

  private results(): AnyEffect {
    const { results, state } = this.known
    if (results.length === 0) return Effect.fail(batchRefused)
    if (state === "stopped" && this.request.pipelined !== undefined) this.request.pipelined.isIncomplete = true
    return Effect.succeed(results)
  }

  /** Any other error would tell the client that no call has taken effect. After this one, it asks again. */
  private errorFor(error: unknown): unknown {
    if (this.known.results.length === 0) return error
    const why = StoreError.is(error) ? error.reason._tag : "a failure of an earlier call"
    return commitUnknown(`The server has run only some calls of a batch, because of ${why}`, shownId(this.id))
  }

  /** Reads the stored progress, and stores what `next` makes of it. */
  private update(next: (before: Progress, last: LastCall | undefined, now: number) => AnyEffect<Progress>) {
    const { entry, id, shared } = this
    const { sequence, series } = id
    return Effect.flatMap(shared.entries.last(entry), (last): AnyEffect<Progress> => {
      if (last !== undefined && last.sequence > sequence) return id.isWithdrawal ? Effect.succeed(notBegun) : late(id)
      const before = last?.sequence === sequence ? fromText(last.outcome, series) : notBegun
      // Another copy may have run calls that this server knows nothing of.
      if (before.results.length > 0) this.request.pipelined?.noteDataWrite()
      if (before.state !== "open") return Effect.succeed(before)
      return Effect.flatMap(shared.entries.now, (now) =>
        Effect.tap(next(before, last, now), (after) => {
          if (after === before) return Effect.void
          const outcome = toText(after, shared.isSecret ? series : undefined)
          return shared.entries.replace(entry, last, { sequence, outcome, taken: "" }, now)
        })
      )
    })
  }

  /** Lets no copy run a further call. Only a new entry needs the permission, because it takes room in the store. */
  private stop(): AnyEffect<unknown> {
    const stopped = this.update(({ results }, last) =>
      Effect.as(last === undefined ? this.authorize(Effect.void) : Effect.void, { results, state: "stopped" as const })
    )
    return Effect.map(Tx.transactWith(stopped, { store: this.store }), (progress) => (this.known = progress))
  }

  /** Commits the subgroups from the call `from` on. The earlier ones have stored `usedLength` characters. */
  private advance(from: number, usedLength: number): AnyEffect<unknown> {
    return Effect.contextWith((context: Context.Context<any>) => {
      const { label, single, store } = this.shared
      const timeoutMillis = single.inGroup!.timeoutMillis ?? Infinity
      let beganMillis: number | undefined
      let written: Progress | undefined
      let following: Fiber.Fiber<unknown, unknown> | undefined
      const dropFollowing = (): undefined => {
        following?.interruptUnsafe()
        written = following = undefined
      }
      const onQueued = () => {
        if (written?.state !== "open") return
        const length = written.results.reduce((sum, text) => sum + text.length, usedLength)
        following = Effect.runForkWith(context)(this.advance(written.results.length, length))
      }
      const participant = { beforeBody: dropFollowing, aroundWait: <W>(wait: W) => dropFollowing() ?? wait }
      const body = Effect.withFiber((fiber) => {
        this.deadlineMillis = (beganMillis ??= monotonicMillis(attemptOf(fiber)!.transaction.clock())) + timeoutMillis
        this.count(fiber, from, () => written)
        return this.update((before, _, now) =>
          before.results.length === from
            ? Effect.map(this.runSubgroup(fiber, before, usedLength, now), (after) => (written = after))
            : Effect.succeed(before)
        )
      })
      const ended = Effect.flatMap(
        transact(body, store, { label, spanName: batchTag, participant, onQueued }),
        (progress) => {
          this.known = progress
          return following === undefined ? Effect.void : Fiber.join(following)
        }
      )
      return Effect.onExitPrimitive(ended, () => following && Fiber.interrupt(following))
    })
  }

  /** Makes reports count the calls of a subgroup, each with its own error. The calls that go alone are counted then. */
  private count(fiber: Fiber.Fiber<unknown, unknown>, from: number, written: () => Progress | undefined): void {
    const indexesOf = (texts: ReadonlyArray<string> = []) =>
      texts.flatMap((text, index) => (index < from || text === absent ? [] : index))
    let indexes: ReadonlyArray<number> = []
    countRuns(attemptOf(fiber)!, 0)
    countAsCalls(
      attemptOf(fiber)!,
      (cause) =>
        (indexes = indexesOf(cause === undefined ? written()?.results : stopsGroup(cause) ? [] : this.calls)).length,
      (i) => this.causes[indexes[i]!]
    )
  }

  private runSubgroup(fiber: Fiber.Fiber<unknown, unknown>, before: Progress, usedLength: number, now: number) {
    const { atMillis } = this.id
    if (atMillis !== undefined && (atMillis < now - maxAgeMillis || atMillis > now + maxLeadMillis))
      return Effect.fail(clockSkew(atMillis, now))
    const { headers, pipelined } = this.request
    const attempt = attemptOf(fiber)!
    // The audit log has one record for each commit.
    const isSingle = fiber.getRef(IsAudited) || attempt.transaction.number > maxSharedAttempts
    const length = before.results.reduce((sum, text) => sum + text.length, usedLength)
    const subgroup = new Subgroup(this, attempt, before.results.length, isSingle, length)
    const checkOrder = pipelined?.beginSubgroup(this.store, fiber)
    const signature = headers[signatureHeader]
    const permitted = this.authorize(
      signature === undefined ? Effect.void : requireCompatible(this.shared.member, signature)
    )
    const run = Effect.andThen(
      permitted,
      asReader(
        asFunction(() => subgroup.run()),
        pipelined
      )
    )
    return Effect.flatMap(run, (state): AnyEffect<Progress> => {
      const after = { state, results: [...before.results, ...subgroup.results] }
      // A subgroup without calls changes no data, and so need not wait for the calls before it.
      return Effect.as((subgroup.results.length > 0 && checkOrder?.(state === "complete")) || Effect.void, after)
    })
  }
}

/** Returns the function that runs the groups of `single`, which is an operation of a function. */
export const groupRunner = (
  label: string,
  member: Member,
  single: Call<any, any, any>,
  hasServerSpans: boolean,
  scope: Scope.Scope
) => {
  const shared = setUp(label, member, single, hasServerSpans, scope)
  return (payload: BatchPayload, request: Request, authorize: Authorize): AnyEffect =>
    Effect.withFiber((fiber) => {
      const id = fromHeaders(request.headers, true)
      if (StoreError.is(id)) return Effect.fail(id)
      // Without an id, a group can't store its progress. Mutations have an order of their own.
      if (id === undefined || request.pipelined?.order.isMutation === true) return authorize(Effect.fail(batchRefused))
      return new GroupCopy(shared, payload, request, id, authorize, fiber).respond()
    })
}
