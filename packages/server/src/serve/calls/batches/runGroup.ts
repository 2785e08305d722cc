/**
 * Runs a *group*: the batch (`collections/batches/batches.ts`) of the writes of a collection, or of the calls of a function.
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
import type * as Scope from "effect/Scope"
import { attemptOf, countAsCalls, countRuns, IsAudited, monotonicMillis, transact } from "@weft/domain/internal"
import { commitUnknown, hasCode } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import type { Authorize } from "../../../auth/permitted.ts"
import {
  absent,
  type BatchPayload,
  batchRefused,
  batchTag,
  isBatchRefused,
  maxBatchLength
} from "../../../collections/batches/batches.ts"
import type { Member } from "../../../collections/Kind.ts"
import {
  type CallId,
  clockSkew,
  fromHeaders,
  late,
  maxAgeMillis,
  maxLeadMillis,
  shownId
} from "../../../protocol/calls/callId.ts"
import { defectOf, Withdrawn } from "../../../protocol/protocolError.ts"
import type { MemberCall } from "../../MemberCall.ts"
import { memberPrefix } from "../idempotency.ts"
import type { Call as Request } from "../middleware.ts"
import { finalErrorOf } from "../outcomes.ts"
import { type AnyEffect, outOfOrder } from "../PipelinedCall.ts"
import { entryOf, type LastCall, storedCalls } from "../storedCalls.ts"
import type { GroupCalls, Received } from "./GroupCalls.ts"
import { abandon, busyLimit } from "./patience.ts"
import { fromText, notBegun, type Progress, toText } from "./progress.ts"
import { CallSpans, serverSpanOf } from "./spans.ts"
import { type Group, type History, Subgroup } from "./Subgroup.ts"

/** After this many attempts, a subgroup has only one call. It then competes with other transactions as that call would. */
const maxSharedAttempts = 4

/** How long a group waits for the call before it, whose keys it probably shares. Slow bodies must still overlap. */
const maxWaitMillis = 10

/** How many characters the outcome of a group may have, and how many its subgroups may store in all. */
const maxLength = { outcome: 2 * maxBatchLength, all: 8 * maxBatchLength }

const addLength = (length: number, text: string): number => length + text.length
const lengthOf = ({ results, taken }: Progress): number => taken.reduce(addLength, results.reduce(addLength, 0))

/** Whether the calls that are left may fare better alone, or need that path for their errors. */
const stopsGroup = (cause: Cause.Cause<unknown>): boolean => {
  const error = Cause.squash(cause)
  if (isBatchRefused(error)) return false
  const isOfCalls = hasCode(error, "Contended") || hasCode(error, "Overtaken") || defectOf(cause) !== undefined
  return isOfCalls || Option.isSome(finalErrorOf(cause))
}

/** What all groups with one tag share. */
interface Shared {
  readonly member: Member
  readonly callsOf: (received: Received) => GroupCalls
  /** The server's option `traces`. */
  readonly hasServerSpans: boolean
  readonly scope: Scope.Scope
  readonly entries: ReturnType<typeof storedCalls>
  readonly history: History
}

/** One copy of a group. */
class GroupCopy implements Group {
  private readonly shared: Shared
  private readonly request: Request
  private readonly id: CallId
  private readonly entry: string
  private readonly authorize: Authorize
  private readonly spans: CallSpans | undefined
  /** The furthest progress that this copy has seen committed. */
  private known: Progress = notBegun
  /** The last progress that this copy has written, which the next subgroup need not parse. */
  private written: (Pick<LastCall, "outcome" | "taken"> & { readonly progress: Progress }) | undefined
  readonly store: Group["store"]
  readonly calls: GroupCalls
  readonly history: History
  readonly causes: Group["causes"] = []
  lastSingle: Group["lastSingle"]
  readonly isTooBusy = busyLimit()
  busyMillis = 0
  wastedRuns = 0
  deadlineMillis = Infinity

  constructor(shared: Shared, received: Received, authorize: Authorize) {
    const { fiber, id, payload, request } = received
    this.shared = shared
    this.request = request
    this.id = id
    this.entry = entryOf(fiber, id.series)
    this.authorize = authorize
    this.store = shared.member.store!
    this.history = shared.history
    this.calls = shared.callsOf(received)
    this.spans = CallSpans.of(fiber, payload.spans, (index) => {
      const [name, ofTransaction] = [this.calls.labelOf(index), { attributes: { "weft.store": this.store.key } }]
      return { name, options: shared.hasServerSpans ? [serverSpanOf(name), ofTransaction] : [ofTransaction] }
    })
  }

  body(payload: unknown, index: number): AnyEffect {
    const own = this.calls.run(payload, index)
    return this.spans?.around(index, own) ?? own
  }

  abandon(fiber: Fiber.Fiber<unknown, unknown>): boolean {
    return abandon(fiber, this.request, this.shared.scope)
  }

  respond(): AnyEffect {
    const { calls, id, request } = this
    const { pipelined } = request
    if (id.isWithdrawal === true) return Effect.andThen(this.stop(), Effect.fail(new Withdrawn()))
    const stopped = outOfOrder(
      pipelined,
      Effect.flatMap(this.stop(), () => this.results())
    )
    if (calls.texts.length === 0) return stopped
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
      const before = last?.sequence === sequence ? this.progressOf(last) : notBegun
      // Another copy may have run calls that this server knows nothing of.
      if (before.results.length > 0) this.request.pipelined?.noteDataWrite()
      if (before.state !== "open") return Effect.succeed(before)
      return Effect.flatMap(shared.entries.now, (now) =>
        Effect.tap(next(before, last, now), (after) => {
          if (after === before) return Effect.void
          const outcome = toText(after, this.calls.isSecret ? series : undefined)
          const taken = after.taken.length === 0 ? "" : memberPrefix(shared.member.name) + after.taken.join("\n")
          this.written = { outcome, taken, progress: after }
          return shared.entries.replace(entry, last, { sequence, outcome, taken }, now)
        })
      )
    })
  }

  private progressOf({ outcome, taken }: LastCall): Progress {
    const { id, shared, written } = this
    if (written?.outcome === outcome && written.taken === taken) return written.progress
    const lines = taken === "" ? [] : taken.slice(memberPrefix(shared.member.name).length).split("\n")
    return { ...fromText(outcome, id.series), taken: lines }
  }

  /** Lets no copy run a further call. Only a new entry needs the permission, because it takes room in the store. */
  private stop(): AnyEffect<unknown> {
    const stopped = this.update((before, last) =>
      Effect.as(last === undefined ? this.authorize(Effect.void) : Effect.void, {
        ...before,
        state: "stopped" as const
      })
    )
    return Effect.map(Tx.transactWith(stopped, { store: this.store }), (progress) => (this.known = progress))
  }

  /** Commits the subgroups from the call `from` on. The earlier ones have stored `usedLength` characters. */
  private advance(from: number, usedLength: number): AnyEffect<unknown> {
    return Effect.contextWith((context: Context.Context<any>) => {
      const { calls, store } = this
      const { timeoutMillis } = calls
      let beganMillis: number | undefined
      let written: Progress | undefined
      let following: Fiber.Fiber<unknown, unknown> | undefined
      const dropFollowing = (): undefined => {
        following?.interruptUnsafe()
        written = following = undefined
      }
      const onQueued = () => {
        if (written?.state !== "open") return
        following = Effect.runForkWith(context)(this.advance(written.results.length, usedLength + lengthOf(written)))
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
        transact(body, store, { label: calls.labelOf(from), spanName: batchTag, participant, onQueued }),
        (progress) => {
          this.known = progress
          return following === undefined ? Effect.void : Fiber.join(following)
        }
      )
      return Effect.onExitPrimitive(ended, () => following && Fiber.interrupt(following))
    })
  }

  /** Makes reports count each call of a subgroup under its operation. The calls that go alone are counted then. */
  private count(fiber: Fiber.Fiber<unknown, unknown>, from: number, written: () => Progress | undefined): void {
    const { calls, causes } = this
    const countedOf = (texts: ReadonlyArray<string> = []) =>
      texts.slice(from).flatMap((text, i) => {
        const index = from + i
        return text === absent ? [] : { label: calls.labelOf(index), cause: causes[index], miss: calls.missOf?.(index) }
      })
    countRuns(attemptOf(fiber)!, 0)
    countAsCalls(
      attemptOf(fiber)!,
      (cause) => countedOf(cause === undefined ? written()?.results : stopsGroup(cause) ? [] : calls.texts),
      (run) => calls.labelOf(Math.min(from + run, calls.texts.length - 1))
    )
  }

  private runSubgroup(fiber: Fiber.Fiber<unknown, unknown>, before: Progress, usedLength: number, now: number) {
    const { atMillis } = this.id
    if (atMillis !== undefined && (atMillis < now - maxAgeMillis || atMillis > now + maxLeadMillis))
      return Effect.fail(clockSkew(atMillis, now))
    const attempt = attemptOf(fiber)!
    // The audit log has one record for each commit.
    const isSingle = fiber.getRef(IsAudited) || attempt.transaction.number > maxSharedAttempts
    const room = Math.min(maxLength.outcome, maxLength.all - usedLength) - lengthOf(before)
    const subgroup = new Subgroup(this, attempt, before.results.length, isSingle, room)
    const checkOrder = this.request.pipelined?.beginSubgroup(this.store, fiber)
    const permitted = this.authorize(Effect.void)
    const run = () => subgroup.run()
    return Effect.flatMap(
      Effect.flatMapEager(permitted, () => this.calls.around?.(run) ?? run()),
      (state: Progress["state"]) => {
        const results = before.results.concat(subgroup.results)
        const hasTaken = subgroup.taken.some((text) => text !== "")
        const taken = hasTaken
          ? [...before.results.map((_, i) => before.taken[i] ?? ""), ...subgroup.taken]
          : before.taken
        // A subgroup without calls changes no data, and so need not wait for the calls before it.
        const checked = (subgroup.results.length > 0 && checkOrder?.(state === "complete")) || Effect.void
        return Effect.as(checked, { state, results, taken })
      }
    )
  }
}

/** Returns the function that runs the groups with one tag. */
export const groupRunner = (options: Omit<Shared, "entries" | "history">) => {
  const shared = { ...options, entries: storedCalls(options.member.store!), history: { streak: 0, wasSlow: false } }
  return (payload: BatchPayload, request: Request, authorize: Authorize, newCall: () => MemberCall): AnyEffect =>
    Effect.withFiber((fiber) => {
      const id = fromHeaders(request.headers, true)
      if (StoreError.is(id)) return Effect.fail(id)
      // Without an id, a group can't store its progress. Mutations have an order of their own.
      if (id === undefined || request.pipelined?.order.isMutation === true) return authorize(Effect.fail(batchRefused))
      return new GroupCopy(shared, { payload, request, id, fiber, newCall }, authorize).respond()
    })
}
