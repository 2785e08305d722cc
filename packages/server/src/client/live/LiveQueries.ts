/**
 * Keeps the snapshot of a client's live queries, and gives it read-your-writes: each write waits until the snapshot
 * includes its change. The code says that such a write has "arrived".
 *
 * A `LiveFeed` for each store receives the results from the server. This class joins them into the one `Snapshot` that
 * a browser client reads, with the state of the connection. `Remote.ts` sends each write through `write`, so a caller
 * that has awaited its write finds the change in the snapshot. docs/internals/LIVE.md has the design.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Stream from "effect/Stream"
import type { SchemaContext } from "@weft/domain/internal/client"
import { StoreError } from "@weft/domain/StoreError"
import { headerOf, liveHeader } from "../../protocol/live/liveFrames.ts"
import type { Client } from "../calls/calls.ts"
import type { Headers } from "../calls/connection.ts"
import { noResponse } from "../calls/retry.ts"
import { belongsTo, wrongConnectionError, type ApiIdentity } from "../apiIdentity.ts"
import type { Servers } from "../Servers.ts"
import { LiveFeed, type PendingWrite } from "./LiveFeed.ts"
import type { LiveClient, LiveQuery, QueryResult, Snapshot } from "./LiveTypes.ts"
import type { SentMutation } from "./SentMutations.ts"
import { closedError, overloaded } from "@weft/domain/internal/errors"

/**
 * Set in the fiber of a mutation. The function ends the mutation's optimistic update, and may be called more than once.
 */
const OnArrival = Context.Reference<(() => void) | undefined>("@weft/server/OnArrival", {
  defaultValue: () => undefined
})

/** Set by the caller of `mutate`. The function is called whenever a copy of the mutation goes to the transport. */
export const OnSend = Context.Reference<(() => void) | undefined>("@weft/server/OnSend", {
  defaultValue: () => undefined
})

export const isInMutation = (fiber: Fiber.Fiber<unknown, unknown>): boolean => fiber.getRef(OnArrival) !== undefined

const tooManyMutations = (max: number): StoreError =>
  overloaded(
    `The mutation was not sent: ${max} others are still pending (maxPendingMutations). Nothing was changed. Wait until the server has processed them, or raise the limit`,
    { limit: "maxPendingMutations", max }
  )

/** The parts of a connection that are needed to check and encode a query. */
interface ConnectionContext {
  readonly api: ApiIdentity
  readonly schemaContext: SchemaContext
}

/** Returns the error if a query can't be sent on this connection: it is for another API, or its payload is invalid. */
const unsendableError = (
  { "~request": request }: LiveQuery<unknown, unknown>,
  { api, schemaContext }: ConnectionContext
) =>
  belongsTo(request, api) ? request.encodeWith(schemaContext).refusal : Exit.fail(wrongConnectionError(request.tag))

const snapshotOf = (
  sender: ConnectionContext,
  results: ReadonlyMap<string, QueryResult>,
  connection: Snapshot["connection"]
): Snapshot => {
  const exitOf = <A, E>(query: LiveQuery<A, E>, allowStale: boolean) => {
    const refusal = unsendableError(query, sender)
    const shown = results.get(query.key)
    // The cast is safe, because a query with the same key has decoded this result.
    return refusal ?? (allowStale || shown?.isCurrent ? (shown?.exit as Exit.Exit<A, E | StoreError>) : undefined)
  }
  return { connection, get: (query) => exitOf(query, false), latest: (query) => exitOf(query, true) }
}

/**
 * Whether a write was refused because of the data in the store: by an error of the application, or by `NotUnique`. Only
 * then does its caller wait for the snapshot. After any other error, the server may be gone.
 */
const isRejectedByData = (error: unknown): boolean => !StoreError.is(error) || error.reason._tag === "NotUnique"

export class LiveQueries implements LiveClient {
  readonly #sender: ConnectionContext
  readonly #client: Client
  readonly #servers: Servers
  /** `false` for HTTP, where a write may reach another server than the stream. */
  readonly #isSticky: boolean
  readonly #feeds = new Map<string, LiveFeed>()
  readonly #listeners = new Set<(snapshot: Snapshot) => void>()
  #latestSnapshot: Snapshot
  /** The results in `latestSnapshot`, by the key of their query. */
  #results = new Map<string, QueryResult>()
  readonly #maxPendingMutations: number
  #pendingMutations = 0
  #isClosed = false
  #disconnectReason: ReturnType<Servers["disconnectReason"]>

  constructor(
    sender: ConnectionContext,
    client: Client,
    servers: Servers,
    isSticky: boolean,
    maxPendingMutations: number
  ) {
    this.#maxPendingMutations = maxPendingMutations
    this.#sender = sender
    this.#client = client
    this.#servers = servers
    this.#isSticky = isSticky
    this.#latestSnapshot = snapshotOf(sender, new Map(), servers.isConnected() ? "connected" : "connecting")
    servers.onConnect.add(this.#onConnection)
    servers.onDisconnect.add(this.#onConnection)
    servers.onStatus.add(this.#publishConnection)
    client.signatures.onChange = this.#publishConnection
  }

  /** Ends the streams, and releases the writes that wait for the snapshot. */
  close(): void {
    this.#isClosed = true
    this.#servers.onConnect.delete(this.#onConnection)
    this.#servers.onDisconnect.delete(this.#onConnection)
    this.#servers.onStatus.delete(this.#publishConnection)
    for (const feed of this.#feeds.values()) feed.close(closedError())
  }

  readonly snapshot = (): Snapshot => this.#latestSnapshot

  readonly subscribe = (query: LiveQuery<unknown, unknown>): (() => void) => {
    if (this.#isClosed || unsendableError(query, this.#sender) !== undefined) return () => {}
    const { encodeWith, store, tag } = query["~request"]
    return this.#feedOf(store).subscribe({
      key: query.key,
      "~request": { tag, ...encodeWith(this.#sender.schemaContext) }
    })
  }

  readonly onSnapshot = (listener: (snapshot: Snapshot) => void): (() => void) => {
    // The wrapper lets the same function be registered twice, and be removed once for each.
    const wrapper = (snapshot: Snapshot) => listener(snapshot)
    this.#listeners.add(wrapper)
    return () => void this.#listeners.delete(wrapper)
  }

  readonly mutate = <A, E, R>(call: Effect.Effect<A, E, R>, onEnd?: () => void): Effect.Effect<A, E | StoreError, R> =>
    Effect.uninterruptibleMask((restore) => {
      let hasEnded = false
      const end = () => {
        if (hasEnded) return
        hasEnded = true
        onEnd?.()
      }
      const max = this.#maxPendingMutations
      const admitted: Effect.Effect<A, E | StoreError, R> =
        this.#pendingMutations++ < max
          ? Effect.provideService(call, OnArrival, end)
          : Effect.fail(tooManyMutations(max))
      const ended = Effect.onExitPrimitive(admitted, () => {
        this.#pendingMutations--
        return void (hasEnded || this.#publish([], end))
      })
      // The mutation runs in a fiber of its own, and continues if its caller is interrupted. Otherwise the interruption
      // would wait for the outcome, which can take days while a browser client is offline. And later mutations may rely
      // on this one.
      return Effect.flatMap(Effect.forkDetach(ended, { startImmediately: true }), (fiber) => restore(Fiber.join(fiber)))
    })

  /**
   * Streams the results of a query, up to its first error. Each pull takes the newest one. Run it only once, because
   * all runs would share its state.
   */
  stream<A, E>(query: LiveQuery<A, E>): Stream.Stream<A, E | StoreError> {
    const { checkSettings, encodeWith, store, tag } = query["~request"]
    const { schemaContext } = this.#sender
    const encoded = encodeWith(schemaContext)
    const refusal = checkSettings(schemaContext) ?? encoded.refusal
    if (refusal !== undefined) return Stream.fromEffect(refusal)
    const changed = Latch.makeUnsafe()
    let last: unknown
    const next: Effect.Effect<readonly [A], E | StoreError> = Effect.suspend(() => {
      // A query that no longer matches the server (`mismatch`) keeps its old result in the snapshot, marked as not
      // current. A stream has no such flag, so it fails instead. The cast is safe, because this query has decoded the
      // failure.
      const entry = this.#feedOf(store).entries.get(query.key)
      const mismatch = entry?.shown?.mismatch as Exit.Exit<A, E> | undefined
      const exit = mismatch ?? this.#latestSnapshot.latest(query)
      if (exit !== undefined && exit !== last)
        return checkSettings(schemaContext, entry?.text) ?? Effect.map((last = exit), (value) => [value] as const)
      changed.closeUnsafe()
      return Effect.andThen(changed.await, next)
    })
    const subscribed = Effect.acquireRelease(
      Effect.sync(() => [this.subscribe(query), this.onSnapshot(() => changed.openUnsafe())]),
      (ends) => Effect.sync(() => ends.forEach((end) => end()))
    )
    // If the query had a subscriber before, the snapshot has a result already, which may be old. The first element must
    // include all commits from before the stream began. So wait for the next frame, as a write does.
    const awaitNextFrame = Effect.suspend(() => {
      const feed = this.#feedOf(store)
      return this.#untilArrived(feed, feed.begin())
    })
    const pull = Effect.flatMap(Effect.andThen(subscribed, awaitNextFrame), (isInTime) =>
      isInTime ? Effect.succeed(next) : Effect.fail(noResponse(`${tag}.live`, "it timed out"))
    )
    return Stream.scoped(Stream.fromPull(pull))
  }

  /**
   * Sends a write through `send`, with a header that names the stream of live queries. Then waits until the snapshot
   * includes the write's change. If the server rejects the write because of the current data, waits until the snapshot
   * includes that data.
   */
  write<A, E>(
    store: string | undefined,
    fiber: Fiber.Fiber<unknown, unknown>,
    send: (headers: Headers | undefined, onMutation?: (sent: SentMutation) => void) => Effect.Effect<A, E>
  ): Effect.Effect<A, E> {
    if (store === undefined) return send(undefined)
    const feed = this.#feedOf(store)
    const onArrival = fiber.getRef(OnArrival)
    let call: PendingWrite | undefined
    // `hasQueries` is checked again after the response, because a query may be added while the call is in flight.
    const untilVisible = () => (!feed.hasQueries ? Effect.void : this.#untilArrived(feed, call ?? feed.begin()))
    if (!feed.hasQueries && onArrival === undefined) return Effect.tap(send(undefined), untilVisible)
    const sent = Effect.suspend(() => {
      const { name, state } = feed
      call = feed.begin(onArrival)
      if (state === "open" && this.#isSticky) call.registeredOn = name
      const onMutation = (mutation: SentMutation) => {
        feed.sent(call!, mutation)
        fiber.getRef(OnSend)?.()
      }
      return send({ [liveHeader]: headerOf({ name, call: call.number }) }, onArrival && onMutation)
    })
    // A write may be refused because another user has changed the data first. If the caller got the error immediately,
    // the UI would show the old state until that user's change arrives. So the failure waits for the snapshot, too. The
    // same holds for a mutation that has failed, and may have taken effect.
    const onFailure = (error: E) => {
      const mayHaveCommitted = onArrival !== undefined && StoreError.is(error) && error.mayHaveTakenEffect
      if (!isRejectedByData(error) && !mayHaveCommitted) return Effect.fail(error)
      call?.noteRefusal()
      return Effect.andThen(untilVisible(), Effect.fail(error))
    }
    const shown = Effect.matchEffect(sent, { onSuccess: (value) => Effect.as(untilVisible(), value), onFailure })
    return Effect.onExitPrimitive(shown, () => void (call && feed.end(call)))
  }

  /**
   * Waits until the snapshot includes the change of a call. Returns `false` if the client's `timeout` has passed first.
   * A mutation waits without a time limit.
   */
  #untilArrived(feed: LiveFeed, call: PendingWrite): Effect.Effect<boolean> {
    if (this.#isClosed || call.arrived.isOpen()) return Effect.succeed(!this.#isClosed)
    feed.recordResponse(call)
    if (call.onArrival !== undefined) return Effect.as(call.arrived.await, true)
    let isInTime = true
    const giveUp = Effect.sync(() => {
      isInTime = false
      feed.giveUp(call)
    })
    const timer = this.#client.fork(Effect.delay(giveUp, this.#client.timeoutMillis()))
    const arrived = Effect.map(call.arrived.await, () => isInTime)
    return Effect.onExitPrimitive(arrived, () => void timer.interruptUnsafe())
  }

  #feedOf(store: string): LiveFeed {
    let feed = this.#feeds.get(store)
    if (feed === undefined) {
      feed = new LiveFeed(store, { ...this.#client, publish: (arrived) => this.#publish(arrived) })
      this.#feeds.set(store, feed)
    }
    return feed
  }

  readonly #onConnection = (): void => {
    const isConnected = this.#servers.isConnected()
    for (const feed of this.#feeds.values()) {
      if (!isConnected && feed.state === "open") feed.state = "broken"
      // Failed queries may work on this connection: the user may have logged in again, perhaps in another tab, or this
      // server may run another release.
      if (isConnected && (StoreError.is(this.#disconnectReason) || this.#isOutdated())) feed.reopen()
    }
    if (!isConnected || StoreError.is(this.#disconnectReason)) this.#disconnectReason = this.#servers.disconnectReason()
    // If a server has refused the connection, fail the queries now. Their stream would learn of the refusal only at its
    // next attempt to open, and never if the network fails before that.
    const denial = this.#disconnectReason
    if (StoreError.is(denial)) for (const feed of this.#feeds.values()) feed.deny(denial)
    this.#publishConnection()
  }

  readonly #publishConnection = (): void => {
    if (this.#connection() !== this.#latestSnapshot.connection) this.#publish([])
  }

  #isOutdated(): boolean {
    for (const { entries } of this.#feeds.values())
      for (const { shown } of entries.values()) if (shown?.mismatch !== undefined) return true
    return this.#client.signatures.isOutdated
  }

  #connection(): Snapshot["connection"] {
    const isUp = this.#servers.isConnected() && ![...this.#feeds.values()].some(({ state }) => state === "broken")
    if (isUp) this.#disconnectReason = undefined
    if (this.#servers.hasLostStore() || this.#servers.stall() === "late") return "unavailable"
    if (this.#servers.stall() === "silent") return "reconnecting"
    // "moving" means that the client is changing to another connection that is ready, for example to renew its login.
    // That is brief, and no reason to warn the user.
    if (isUp || this.#disconnectReason === "moving") return this.#isOutdated() ? "outdated" : "connected"
    if (StoreError.is(this.#disconnectReason)) return "denied"
    return this.#latestSnapshot.connection === "connecting" ? "connecting" : "reconnecting"
  }

  #publish(arrived: ReadonlyArray<PendingWrite>, onEnd?: () => void): void {
    const results = new Map<string, QueryResult>()
    for (const feed of this.#feeds.values()) feed.addResults(results, this.#results)
    this.#results = results
    const snapshot = (this.#latestSnapshot = snapshotOf(this.#sender, results, this.#connection()))
    for (const { onArrival } of arrived) this.#notify(onArrival)
    this.#notify(onEnd)
    // A listener may cause another `publish`, which notifies all listeners of a newer snapshot. The remaining ones must
    // not get this older snapshot after that.
    for (const listener of this.#listeners)
      if (this.#latestSnapshot === snapshot) this.#notify(() => listener(snapshot))
    for (const call of arrived) call.arrived.openUnsafe()
  }

  /** Calls a listener. If it throws, the error is only logged, so that the other listeners keep working. */
  #notify(listener: (() => void) | undefined): void {
    try {
      listener?.()
    } catch (defect) {
      this.#client.fork(Effect.logError("A live query listener threw an error", defect))
    }
  }
}
