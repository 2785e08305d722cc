/**
 * Gathers the ends and the takes of a client into exchanges (`exchanges.ts`). All callers of one collection, session
 * and template share an exchanger. It sends what they have asked for within one turn of the event loop.
 *
 * - **Takers join a call with ends** if there is one, which never waits. Otherwise they share one wait. A taker of a
 *   tuple waits alone, because it needs a ticket.
 * - **A prefetch joins the ends that are due**, and never waits. It has no takers, and gets nothing after an error.
 * - **A shared call is tried once.** After an error it is sealed, and each of its callers gets a call of its own. So
 *   only a lone call is ever retried or refused, and no caller gets the error of another.
 * - **If a taker leaves**, its call is sealed too. That undoes the takes for which no taker is left. The other takers
 *   of its wait continue alone, or callers with a timeout could keep them from ever getting an item.
 */
import * as Cause from "effect/Cause"
import type * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Iterable from "effect/Iterable"
import { runSharedWith, withoutLocks } from "@weft/domain/internal"
import {
  type Decision,
  fitIntoExchange,
  type Restore,
  retryUnreadableMillis,
  SessionLost,
  untracedContext
} from "@weft/domain/internal/client"
import { hasCode, isOutage, isStoreFailure } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { encodedPayload } from "../../client/calls/fixedPayload.ts"
import { steadyMillis } from "../../client/callTimeouts.ts"
import { type ClientSession, UnderSession } from "../../client/ClientSession.ts"
import { type OwnConnection, pinnedTo } from "../../client/ownConnection.ts"
import type { Remote, RemoteShape } from "../../client/Remote.ts"
import { beginWait } from "../../client/outageRetries.ts"
import type { CallId } from "../../protocol/calls/callId.ts"
import { payloadBytes } from "../../protocol/calls/payloadBytes.ts"
import { hasNoSession } from "../../protocol/calls/sessionHeaders.ts"
import {
  encodeEnd,
  encodeExit,
  type End,
  type LeaseSchemas,
  maxExchangeItems,
  maxRunningLeases,
  type Response,
  takenIn
} from "./exchanges.ts"
import type { SchemaDigest } from "./SchemaDigest.ts"

/**
 * While this many calls of one RPC are in flight, the next one waits for a response, but at most `maxDelayMillis`. So
 * calls grow with the load, and a distant client does not wait for a whole round trip.
 */
const maxInFlight = 2
const maxDelayMillis = 5

/** One call with this many ends also makes the next wait. That saves a sixth of the CPU of a busy worker. */
const manyEnds = 4

/**
 * After a wait has got an item, the next one needs a round trip to reach the server. So a distant client keeps one more
 * wait open for each this many milliseconds of a round trip.
 */
const millisPerWait = 20

/** A prefetch waits while more ends than this are unconfirmed. That limits the work that a crash repeats. */
const maxOpenEnds = 2 * maxExchangeItems

/** A taker parks after it has waited this many lease durations. */
const maxWaitLeases = 3

type Rpc = "acknowledge" | "end" | "lease"

export interface ExchangeCalls<A, B> {
  readonly connection: OwnConnection
  readonly schemas: LeaseSchemas<A, B>
  readonly send: (rpc: Rpc, payload: any) => Effect.Effect<Response, StoreError, Remote>
  /** For a tuple space: the fields of the payload that say what to take. */
  readonly tuples?: { readonly template: string; readonly holder: string } | undefined
  /** Whether the server prefers the waiting clients that hold few leases. */
  readonly isBalanced?: boolean
  /** If set, a take skips the items that this client can't decode. Otherwise the take fails at such an item. */
  readonly schemaDigest?: SchemaDigest | undefined
}

export type Outcome = "acknowledged" | "removed" | "lost"

/** A lease whose item is not decoded yet. */
export interface Grant extends Readonly<Response["taken"][number]> {
  /** Lets the session close once it is idle. The end of the lease calls this. Idempotent. */
  readonly release: () => void
  /** As in `Prefetchable`. */
  readonly mayPrefetch: boolean
}

/** Runs the retry schedule that this client has for a job. */
type Decide = (cause: Cause.Cause<unknown>) => Effect.Effect<Decision | undefined>

export interface Ending<B> {
  readonly grant: Grant
  readonly end: End<B>
  /** An end without JSON is sent alone. */
  readonly json: unknown
  /** The name of the process, for the failure that replaces a refused result. */
  readonly worker: string | undefined
  readonly decide: Decide | undefined
  /** Fails only for `acknowledge`. */
  readonly outcome: Deferred.Deferred<Outcome, StoreError>
}

/** The caller that ends a lease. */
interface Ender {
  readonly worker?: string | undefined
  readonly decide?: Decide | undefined
  /** Why the handler has failed. */
  readonly cause?: Cause.Cause<unknown> | undefined
  readonly isAlone?: boolean
  /** The context for an acknowledgement that is sent alone. */
  readonly context?: Context.Context<never>
}

/** What a taker must do next if it got no lease. */
type Advice = "retry" | "retryAlone" | "park"

export interface TakeOptions {
  readonly mayPark: boolean
  readonly isAlone: boolean
  /** The end of the slot's last lease. The take must not overtake it, or a worker would hold too many items. */
  readonly after: Ending<unknown> | undefined
}

interface Taker extends TakeOptions {
  /** `undefined` once the taker has left or was resumed. */
  resume?: ((result: Effect.Effect<Grant | Advice, StoreError>) => void) | undefined
  call?: Call<unknown> | undefined
  grant?: Grant
}

interface Prefetch {
  readonly count: number
  readonly grants: Deferred.Deferred<ReadonlyArray<Grant>>
}

interface Call<B> {
  readonly id: CallId
  readonly ends: ReadonlyArray<Ending<B>>
  readonly takers: ReadonlyArray<Taker>
  readonly prefetch: Prefetch | undefined
  /** Ends the wait of the call. */
  readonly stop: Deferred.Deferred<"stop">
  fiber?: Fiber.Fiber<unknown, unknown>
}

interface CallOptions {
  readonly rpc?: "acknowledge" | "end"
  /** As in `Ender`. */
  readonly context?: Context.Context<never> | undefined
  readonly prefetch?: Prefetch
}

const isPresent = ({ resume }: Taker): boolean => resume !== undefined

const isFree = ({ after }: Taker): boolean => after === undefined || Deferred.isDoneUnsafe(after.outcome)

const wake = (taker: Taker, result: Effect.Effect<Grant | Advice, StoreError>): void => {
  const { resume } = taker
  taker.resume = undefined
  resume?.(result)
}

const resolve = ({ grant, outcome }: Ending<unknown>, result: Outcome): void => {
  grant.release()
  Deferred.doneUnsafe(outcome, Effect.succeed(result))
}

const resolveAll = (ends: ReadonlyArray<Ending<unknown>>, ended: Response["ended"]): void =>
  ends.forEach((each, i) => resolve(each, ended[i] === true ? "acknowledged" : "removed"))

/** Removes and returns the first ends, as many as fit into an exchange. */
const nextEnds = <B>(unsent: Array<Ending<B>>, max: number) => {
  const fitting = fitIntoExchange(unsent.slice(0, max), ({ json }) => payloadBytes(json, Number.POSITIVE_INFINITY))
  return unsent.splice(0, fitting.length)
}

/**
 * Whether an exchange is sure to hold nothing, although its seal has failed with `error`. That is so if the server has
 * refused the exchange itself for the same permanent reason, for example because it does not have this collection.
 */
const holdsNothing = (error: unknown, refusal: unknown): boolean =>
  StoreError.is(error) && StoreError.is(refusal) && !error.isRetryable && error.reason._tag === refusal.reason._tag

const emptyResponse: Response = { ended: [], taken: [], isFull: false }

export class Exchanger<A, B> {
  readonly remote: RemoteShape
  readonly session: ClientSession
  /** Called when the exchanger has no callers and no leases. */
  onIdle: (() => void) | undefined
  private readonly calls: ExchangeCalls<A, B>
  /** Set if the exchanger serves one caller, whose locks, headers and span its calls must have. */
  private readonly caller: Context.Context<never> | undefined
  private readonly fork: (effect: Effect.Effect<unknown, unknown>) => Fiber.Fiber<unknown, unknown>
  /** The takers that are in no call, in the order of their arrival. */
  private takers = new Set<Taker>()
  private readonly prefetches: Array<Prefetch> = []
  private readonly unsent: Record<"acknowledge" | "end", Array<Ending<B>>> = { acknowledge: [], end: [] }
  /** The calls in flight. Those of callers that can't share are counted apart, and delay no others. */
  private readonly inFlight = { acknowledge: 0, end: 0, lease: 0, alone: 0 }
  /** The names of the leases that have not ended, oldest first. */
  private readonly leases = new Set<string>()
  /** Those of them whose end has begun. */
  private readonly openEnds = new Set<string>()
  /** Whether the last take has found too few items. `maxWaits` calls of `lease` are enough then. */
  private isDrained = true
  private maxWaits = 1
  /** The most items that a call asks for. A server reads as many, so this shrinks if they are large. */
  private maxTakes = maxExchangeItems
  private isFlushScheduled = false
  private timer: Fiber.Fiber<unknown, unknown> | undefined

  constructor(
    calls: ExchangeCalls<A, B>,
    remote: RemoteShape,
    session: ClientSession,
    caller?: Context.Context<never>
  ) {
    this.calls = calls
    this.remote = remote
    this.session = session
    this.caller = caller
    // These fibers need no scope. Each ends with the session or the connection, and then tells its callers why.
    this.fork = runSharedWith(withoutLocks(untracedContext(remote.schemaContext)))
  }

  // Callers ----------------------------------------------------------------------------------------------------------

  /** Waits for a lease. If it fails or is interrupted, it has taken nothing. */
  take(options: TakeOptions, restore: Restore): Effect.Effect<Grant | Advice, StoreError> {
    const taker: Taker = { ...options }
    const wait = Effect.callback<Grant | Advice, StoreError>((resume) => {
      taker.resume = resume
      if (taker.isAlone) return this.start("alone", [], [taker])
      this.takers.add(taker)
      this.flushSoon()
    })
    return Effect.onInterrupt(restore(wait), () => {
      const { call, grant, resume } = taker
      taker.resume = undefined
      if (grant !== undefined) return this.withinGrace(this.end("end", grant, { _tag: "Cancelled" }))
      if (this.takers.delete(taker) || resume === undefined) return Effect.void
      Deferred.doneUnsafe(call!.stop, Effect.succeed("stop"))
      return this.session.withinGrace(call!.fiber!)
    })
  }

  /** Returns up to `count` leases for a worker that prefetches. It must not be interrupted. */
  prefetch(count: number): Effect.Effect<ReadonlyArray<Grant>> {
    const grants = Deferred.makeUnsafe<ReadonlyArray<Grant>>()
    this.prefetches.push({ count, grants })
    this.flushSoon()
    return Deferred.await(grants)
  }

  /** Begins to end a lease. */
  end(rpc: "acknowledge" | "end", grant: Grant, end: End<B>, ender: Ender = {}): Ending<B> {
    const { cause, context, decide, isAlone, worker } = ender
    const json = encodeEnd(this.calls.schemas, end)
    const ending = { grant, end, json, worker, decide, outcome: Deferred.makeUnsafe<Outcome, StoreError>() }
    if (this.leases.has(grant.lease)) this.openEnds.add(grant.lease)
    if (this.session.isLost()) resolve(ending, "lost")
    else if (end._tag === "Failed") this.sendFailure(ending, cause!)
    else if (json === undefined || isAlone === true) this.start("alone", [ending], [], { rpc, context })
    else {
      this.unsent[rpc].push(ending)
      this.flushSoon()
    }
    return ending
  }

  /**
   * A failure is sent alone, because a retry schedule may be slow, here or on the server. Its slot would also take the
   * same item again. Until the schedule has decided, that slot waits as it does for the response.
   */
  private sendFailure(ending: Ending<B>, cause: Cause.Cause<unknown>): void {
    if (ending.decide === undefined) return this.start("alone", [ending], [])
    const send = (decided: Exit.Exit<Decision | undefined, unknown>) => {
      const end = { ...ending.end, decision: Exit.isSuccess(decided) ? decided.value : undefined }
      this.start("alone", [{ ...ending, end, json: encodeEnd(this.calls.schemas, end) }], [])
    }
    this.fork(Effect.map(Effect.exit(this.session.run(ending.decide(cause))), send))
  }

  /** Waits some seconds for the outcome of an `end`, and then leaves the retries to the background. */
  withinGrace({ outcome }: Ending<B>): Effect.Effect<Outcome | undefined> {
    const wait = Effect.orDie(Deferred.await(outcome))
    return Deferred.isDoneUnsafe(outcome) ? wait : this.session.connection.grace.waitUnlessDown(wait)
  }

  // Filling calls ----------------------------------------------------------------------------------------------------

  private flushSoon(): void {
    if (this.isFlushScheduled) return
    this.isFlushScheduled = true
    this.fork(Effect.yieldNow).addObserver(() => {
      this.isFlushScheduled = false
      this.flush(maxInFlight)
    })
  }

  private flush(limit: number): void {
    const { inFlight, unsent } = this
    while (unsent.acknowledge.length > 0 && inFlight.acknowledge < limit)
      this.start("acknowledge", nextEnds(unsent.acknowledge, maxExchangeItems), [], { rpc: "acknowledge" })
    for (const prefetch of this.openEnds.size > maxOpenEnds ? [] : this.prefetches.splice(0))
      this.start("end", nextEnds(unsent.end, maxExchangeItems), [], { prefetch })
    const needsTickets = this.calls.tuples !== undefined
    const willWait = this.isDrained && !needsTickets
    while (unsent.end.length > 0 && inFlight.end < limit) {
      const ends = nextEnds(unsent.end, this.maxTakes)
      // A call with ends can't wait. So at an empty collection, it takes only for the slots of these ends.
      const mayJoin = (taker: Taker) => (isFree(taker) ? !willWait : ends.some((each) => each === taker.after))
      this.start("end", ends, this.nextTakers(mayJoin, this.maxTakes))
    }
    const hasWait = () => willWait && inFlight.lease >= this.maxWaits
    while (!hasWait() && inFlight.lease < limit) {
      const share = Math.ceil(this.takers.size / (willWait ? this.maxWaits - inFlight.lease : 1))
      const takers = this.nextTakers(isFree, Math.min(share, this.maxTakes))
      if (takers.length === 0) break
      this.start(needsTickets && takers.length === 1 ? "alone" : "lease", [], takers)
    }
    const isTakerDelayed = this.takers.size > 0 && inFlight.lease >= limit && !hasWait()
    if (isTakerDelayed || unsent.acknowledge.length + unsent.end.length > 0) {
      this.timer ??= this.fork(Effect.map(Effect.sleep(maxDelayMillis), () => this.flushAll()))
      return
    }
    this.timer?.interruptUnsafe()
    this.timer = undefined
    this.noteIfIdle()
  }

  private flushAll(): void {
    this.timer = undefined
    this.flush(Number.POSITIVE_INFINITY)
  }

  private noteIfIdle(): void {
    const { acknowledge, alone, end, lease } = this.inFlight
    if (this.leases.size + this.takers.size + this.prefetches.length + acknowledge + alone + end + lease === 0)
      this.onIdle?.()
  }

  /** Removes and returns the first takers that may join a call. */
  private nextTakers(mayJoin: (taker: Taker) => boolean, max: number): ReadonlyArray<Taker> {
    const next: Array<Taker> = []
    for (const taker of this.takers) {
      if (!mayJoin(taker)) continue
      this.takers.delete(taker)
      if (next.push(taker) === max) break
    }
    return next
  }

  private start(
    kind: keyof typeof this.inFlight,
    ends: Call<B>["ends"],
    takers: Call<B>["takers"],
    { context, prefetch, rpc = "end" }: CallOptions = {}
  ): void {
    const { requests } = this.session
    const call: Call<B> = { id: requests.next(), ends, takers, prefetch, stop: Deferred.makeUnsafe() }
    for (const taker of takers) taker.call = call
    const weight = kind === "end" && (ends.length >= manyEnds || prefetch !== undefined) ? maxInFlight : 1
    this.inFlight[kind] += weight
    const run = rpc === "acknowledge" ? this.acknowledge(call, context) : this.exchange(call)
    call.fiber = this.fork(this.session.isLost() ? Effect.sync(() => this.abandon(call, "lost")) : run)
    call.fiber.addObserver(() => {
      requests.release(call.id)
      this.inFlight[kind] -= weight
      if (prefetch !== undefined) Deferred.doneUnsafe(prefetch.grants, Effect.succeed([]))
      const { prefetches, takers, unsent } = this
      if (takers.size + prefetches.length + unsent.acknowledge.length + unsent.end.length > 0) this.flushSoon()
      else this.noteIfIdle()
    })
  }

  // Sending calls ----------------------------------------------------------------------------------------------------

  private send(rpc: Rpc, id: CallId, ends: Call<B>["ends"], fields: object): Effect.Effect<Response, StoreError> {
    const all = ends.map(({ end, grant, json }) => ({ lease: grant.lease, end: json ?? end }))
    const payload = { ...this.calls.tuples, id, ends: all, ...fields }
    const isEncoded = ends.every(({ json }) => json !== undefined)
    return pinnedTo(this.remote, this.calls.send(rpc, isEncoded ? encodedPayload(payload) : payload))
  }

  private noteRoundTrip(sentMillis: number): void {
    const { clock, grace } = this.session.connection
    grace.noteResponse()
    this.maxWaits = 1 + Math.floor((steadyMillis(clock) - sentMillis) / millisPerWait)
  }

  /** Its callers fail with `CommitUnknown` if a copy may have taken effect, and no server can tell that any more. */
  private acknowledge({ ends, id }: Call<B>, context: Context.Context<never> | undefined): Effect.Effect<void> {
    const sentMillis = steadyMillis(this.session.connection.clock)
    let commitUnknown: StoreError | undefined
    // This sets `UnderSession` instead of using `session.run`, so that the end of the session does not interrupt the
    // call. Only its response tells whether the items were acknowledged or have gone back.
    const sent = Effect.provideService(this.send("acknowledge", id, ends, { want: 0 }), UnderSession, this.session)
    const noted = Effect.tapError(sent, (error) =>
      Effect.sync(() => error.mayHaveTakenEffect && (commitUnknown = error))
    )
    const maySplit = () => ends.length > 1 && commitUnknown === undefined
    const retried = this.remote.outages.retry(noted, (error) => isOutage(error) && !maySplit())
    return Effect.matchCause(context === undefined ? retried : Effect.provideContext(retried, context), {
      onSuccess: ({ ended }) => {
        this.noteRoundTrip(sentMillis)
        resolveAll(ends, ended)
      },
      onFailure: (cause) => {
        const error = Cause.squash(cause)
        for (const each of ends) {
          if (hasCode(error, "Dropped")) resolve(each, "removed")
          else if (commitUnknown === undefined && hasNoSession(error)) resolve(each, "lost")
          else if (maySplit()) this.start("alone", [each], [], { rpc: "acknowledge" })
          else Deferred.doneUnsafe(each.outcome, commitUnknown ? Effect.fail(commitUnknown) : Effect.failCause(cause))
        }
      }
    })
  }

  /** Returns the response to a call, or why its wait was given up. */
  private request({ ends, id, prefetch, stop, takers }: Call<B>, schemaDigest: number | undefined) {
    const { caller, calls, remote, session } = this
    const want = prefetch?.count ?? takers.length
    const fields = {
      want,
      ...(calls.schemaDigest && { fields: calls.schemaDigest.fields.digest }),
      ...(schemaDigest !== undefined && { schemaDigest })
    }
    if (prefetch !== undefined) return session.run(this.send("end", id, ends, { ...fields, isPrefetch: true }))
    if (takers.length === 0 && ends.length === 1) {
      const isRefusal = (error: unknown) => StoreError.is(error) && !isStoreFailure(error)
      return Effect.suspend(() => Fiber.join(session.settle(this.send("end", id, ends, fields), isRefusal)))
    }
    const asCaller = <C, E>(self: Effect.Effect<C, E>) => (caller ? Effect.provideContext(self, caller) : self)
    // Locks don't fence an `end`, so it must not take for their holder.
    if (ends.length > 0) return asCaller(session.run(this.send(caller ? "lease" : "end", id, ends, fields)))
    const running = calls.isBalanced === true ? Array.from(Iterable.take(this.leases, maxRunningLeases)) : []
    const all: Array<Effect.Effect<Response | "park" | "stop", StoreError>> = [
      pinnedTo(remote, beginWait(calls.connection, this.send("lease", id, [], { ...fields, running }))),
      Deferred.await(stop)
    ]
    if (takers.some(({ mayPark }) => mayPark))
      all.push(Effect.as(Effect.sleep(maxWaitLeases * session.leaseMillis), "park"))
    // With a `schemaDigest`, the wait skips unreadable items. It ends when these are due for another try.
    if (schemaDigest !== undefined) all.push(Effect.as(Effect.sleep(retryUnreadableMillis), "stop"))
    return asCaller(session.run(Effect.raceAllFirst(all)))
  }

  /** Retries until a server responds. If none does for a lease, the session ends, which releases everything. */
  private seal(id: CallId, keep: number, want: number, refusal?: unknown): Effect.Effect<Response> {
    const isHarmless = (error: unknown) => hasCode(error, "Dropped") || holdsNothing(error, refusal)
    const sealed = this.session.settle(this.send("end", id, [], { keep, want }), isHarmless)
    return Effect.map(Fiber.await(sealed), (exit) => (Exit.isSuccess(exit) ? exit.value : emptyResponse))
  }

  private exchange(call: Call<B>): Effect.Effect<void> {
    return Effect.gen({ self: this }, function* () {
      const { calls, session } = this
      const { ends, id, prefetch, takers } = call
      const request = Effect.exit<Response | "park" | "stop", StoreError | SessionLost, never>(
        this.request(call, calls.schemaDigest && (yield* calls.schemaDigest.current))
      )
      const sentMillis = steadyMillis(session.connection.clock)
      let exit = yield* request
      // If the machine has slept while the response was waiting, the leases may be over. A second copy tells.
      const takes = takers.length > 0 || prefetch !== undefined
      if (Exit.isSuccess(exit) && typeof exit.value === "object" && takes && session.mayBeOver()) exit = yield* request
      if (Exit.isFailure(exit)) return yield* this.recover(call, exit.cause)
      const present = takers.filter(isPresent).length
      const response = typeof exit.value === "object" ? exit.value : yield* this.seal(id, present, present)
      if (ends.length > 0) this.noteRoundTrip(sentMillis)
      resolveAll(ends, response.ended)
      if (prefetch !== undefined) {
        const grants = takenIn(response).map((taken) => this.grantOf(taken, response.mayPrefetch === true))
        return void Deferred.doneUnsafe(prefetch.grants, Effect.succeed(grants))
      }
      const waitsAlone = calls.tuples === undefined ? ends.length === 0 && present < takers.length : !response.isFull
      const granted = this.distribute(call, response, waitsAlone)
      if (granted < response.taken.length) yield* this.seal(id, granted, 0)
      if (exit.value !== "park") return
      for (const taker of this.takers)
        if (taker.mayPark && this.takers.delete(taker)) wake(taker, Effect.succeed("park"))
    })
  }

  /** Gives the leases of a response to the takers of its call, in order. Returns how many have found a taker. */
  private distribute(
    { takers }: Call<B>,
    { isFull, mayPrefetch = false, taken }: Response,
    waitsAlone: boolean
  ): number {
    if (takers.length > 0) this.isDrained = taken.length < takers.length && !isFull
    if (isFull) this.maxTakes = Math.max(1, taken.length)
    else if (taken.length >= this.maxTakes) this.maxTakes = Math.min(maxExchangeItems, 2 * this.maxTakes)
    let granted = 0
    for (const taker of takers) {
      // A taker runs as soon as it is woken, and may interrupt the next one.
      if (!isPresent(taker)) continue
      if (granted < taken.length)
        wake(taker, Effect.succeed((taker.grant = this.grantOf(taken[granted++]!, mayPrefetch))))
      else if (waitsAlone) this.start("alone", [], [taker])
    }
    if (!waitsAlone) this.requeue(takers)
    return granted
  }

  private requeue(takers: ReadonlyArray<Taker>): void {
    if (takers.some(isPresent)) this.takers = new Set([...takers.filter(isPresent), ...this.takers])
  }

  private grantOf(taken: Response["taken"][number], mayPrefetch: boolean): Grant {
    const unpin = this.session.pin()
    this.leases.add(taken.lease)
    const release = () => {
      if (!this.leases.delete(taken.lease)) return
      this.openEnds.delete(taken.lease)
      unpin()
      this.noteIfIdle()
    }
    // The calls of one caller carry its locks and headers, which a prefetch would lack.
    return { ...taken, release, mayPrefetch: mayPrefetch && this.caller === undefined }
  }

  // Failures ---------------------------------------------------------------------------------------------------------

  /** Seals a call that has failed, because a copy may have run, or may still arrive. Then sends its parts alone. */
  private recover(call: Call<B>, cause: Cause.Cause<StoreError | SessionLost>): Effect.Effect<void> {
    const { session } = this
    const { ends, id, prefetch, takers } = call
    const error = Cause.squash(cause)
    const sealed = session.isLost() ? Effect.succeed(emptyResponse) : this.seal(id, 0, 0, error)
    return Effect.map(sealed, ({ ended }) => {
      if (ends.length === 0 && !SessionLost.is(error)) {
        // The cast is right, because the session was not lost.
        if (takers.length === 1) return wake(takers[0]!, Effect.failCause(cause as Cause.Cause<StoreError>))
        // A prefetch has no takers.
        if (takers.length > 1) this.maxTakes = Math.ceil(takers.length / 2)
        return takers.forEach((taker) => wake(taker, Effect.succeed("retryAlone")))
      }
      if (ended.length > 0 || hasCode(error, "Dropped")) resolveAll(ends, ended)
      // After a pause of this process, the session may expire here before the response is read. The ends may have
      // worked then, so they count as lost only if a server has said that the session is gone.
      else if (session.isLost())
        this.abandon(call, SessionLost.is(error) && !session.isEndedByStore ? "acknowledged" : "lost")
      else if (ends.length + takers.length > 1 || prefetch !== undefined)
        for (const each of ends) this.start("alone", [each], [])
      else this.replaceRefused(ends[0]!, error)
      this.requeue(takers)
    })
  }

  /** Tells the callers that the session has ended. The takers fail if it never opened. */
  private abandon({ ends, takers }: Call<B>, outcome: Outcome): void {
    for (const each of ends) resolve(each, outcome)
    for (const taker of takers) wake(taker, Effect.as(this.session.opened, "retry"))
  }

  /** A result that can't be sent or stored becomes a failure of its run. Such an error is sent again as text only. */
  private replaceRefused(ending: Ending<B>, refusal: unknown): void {
    const { end, worker } = ending
    const replaced = (other: End<B>) => ({ ...ending, end: other, json: undefined })
    if (end._tag === "Succeeded")
      return this.sendFailure(replaced(encodeExit<B>(Exit.fail(refusal), worker)), Cause.fail(refusal))
    if (end._tag === "Failed" && end.error !== undefined)
      return this.start("alone", [replaced({ ...end, error: undefined })], [])
    this.session.end(`a release failed: ${String(refusal)}`)
    resolve(ending, "lost")
  }
}
