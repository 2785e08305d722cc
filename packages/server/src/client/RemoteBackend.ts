/**
 * Uses the store of another process over RPC, as if it were a local one. Transactions run in this process and commit
 * there, so collections, locks and tuple spaces work as on any store.
 *
 * ```ts
 * const store = Store.layer(RemoteBackend.layer()) // needs an RpcClient.Protocol
 * ```
 *
 * If a call gets no response, it is sent again: the connection may have broken, or the server may have been replaced.
 * Each commit has an id, so it takes effect only once.
 *
 * Cost: one round trip per batch of commits, and one for all reads that miss the read cache at the same time. A transaction
 * without writes needs at least one, in which the server confirms what it has read.
 */
import * as Cause from "effect/Cause"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import * as RpcClient from "effect/rpc/RpcClient"
import { RpcClientDefect, RpcClientError } from "effect/rpc/RpcClientError"
import { Backend, type ChangesRequest } from "@weft/domain/Backend"
import { type CacheRequest, checkFormat, ReadBatcher, ReadCache, StoreClock } from "@weft/domain/BackendKit"
import type { Change, CommitRequest, ReadRequest, Reply } from "@weft/domain/core/commits/Commit"
import { timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import { commitUnknown, limitExceeded, unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { LeaveServer, ServerFailoverMillis } from "./leaveServer.ts"
import { checkFailover } from "../protocol/pings.ts"
import { bytesOfCommit, maxFrameBytes } from "../protocol/messageSize.ts"
import { defectOf, isUnknownCall, misunderstanding, protocolError } from "../protocol/protocolError.ts"
import { protocols } from "../protocol/protocols.ts"
import { joinChunks, maxReadCalls, type ReadChunk, type ReadResponse } from "../protocol/readChunks.ts"
import { changeCodec, readCodec, replyCodec, requestCodec } from "../protocol/wireValues.ts"
import { reportContended } from "./reportContended.ts"
import { hasLostStore, isAnswer, refusalForNow, retryOf, untilAnswered, wasNotSent, whyUnanswered } from "./retry.ts"
import { identityHeader, StoreRpcs } from "../protocol/StoreRpcs.ts"

const offer = { protocol: protocols.newest, oldest: protocols.oldest }

export interface Options {
  /** Backoff after a call without a response. Default: exponential from 50 ms to 500 ms, with jitter. */
  readonly retry?: Schedule.Schedule<unknown> | undefined
  /**
   * How long a call is retried before it fails: a read with `Unavailable`, a commit with `CommitUnknown`. Choose a
   * longer time than the server needs to restart. Default 30 seconds.
   */
  readonly timeout?: Duration.Input | undefined
  /**
   * Time in which the client goes on at another server after one has failed, in milliseconds. The defaults of `retry`,
   * `timeout` and the lease grow with it. From 200 to 120,000. Default: that of the server, or 2,000.
   */
  readonly failoverMillis?: number | undefined
  /** Headers of every call, such as a token. */
  readonly headers?: Readonly<Record<string, string>> | undefined
}

/**
 * Opens the remote store, over any protocol of `effect/rpc`.
 *
 * - Errors: `Unavailable` if the server does not answer or serves no store. `Denied` if it refuses the caller, or has
 *   no protocol in common with it.
 * - Cost: 1 round trip to open. A batch of commits is 1 round trip, and so is a read that the cache can't answer.
 */
export const layer = (options: Options = {}): Layer.Layer<Backend, StoreError, RpcClient.Protocol> =>
  Layer.effect(Backend, make(options))

/**
 * Opens the remote store until the scope closes.
 *
 * - Errors: as `layer`.
 * - Cost: as `layer`.
 */
export const make = Effect.fnUntraced(function* (options: Options = {}) {
  yield* checkFormat
  yield* checkFailover(options.failoverMillis)
  const cache = new ReadCache()
  const client = yield* clientWith(cache)
  // After the client has closed, no call gets a response.
  let isClosed = false
  yield* Effect.addFinalizer(() => Effect.sync(() => void (isClosed = true)))
  const retry = Schedule.while(options.retry ?? retryOf(timeoutsOf(options.failoverMillis)), () => !isClosed)
  const failoverMillis = longerOf(options.failoverMillis, yield* ServerFailoverMillis)
  const callMillis = () => Duration.toMillis(options.timeout ?? timeoutsOf(failoverMillis()).callMillis)
  let millis = callMillis()
  const leaveServer = yield* LeaveServer
  const ask = <A, E>(call: Effect.Effect<A, E>) =>
    Effect.mapError(untilAnswered(call, retry, millis, false, leaveServer), orUnavailable)
  const orProtocolError = <A>(name: string, asked: Effect.Effect<A, StoreError>) =>
    Effect.catchDefect(asked, (defect) => Effect.fail(protocolError(name, defect)))

  const clock = yield* StoreClock.make("its server")
  const opened = yield* ask(timed(clock, client("Store.open", offer, { headers: options.headers }))).pipe(
    // A server without these RPCs answers with a defect.
    Effect.catchDefect((defect) => Effect.fail(notAStore(defect)))
  )
  const { limits, nowMillis: _now, protocol: _protocol, ...supported } = opened
  // Now the setting of the server is known.
  millis = callMillis()
  const { identity } = supported
  const headers = identity === undefined ? options.headers : { ...options.headers, [identityHeader]: identity }
  const seen = seenVersions(supported.reads === "local", leaveServer)

  const { sendCommits, sendRead } = callsOf(client, cache, clock, headers)

  const commit = (requests: ReadonlyArray<CommitRequest>): Effect.Effect<ReadonlyArray<Reply>, StoreError> =>
    Effect.suspend(() => {
      const bytes = requests.reduce((sum, request) => sum + bytesOfCommit(request), 0)
      if (bytes > maxBatchBytes) return batchTooLarge(requests.length, bytes)
      let wasLost = false
      const copy = Effect.suspend(() => sendCommits(requests)).pipe(
        Effect.tap(seen.noteCommits),
        Effect.tapCause((cause) => Effect.sync(() => void (wasLost ||= !isAnswer(cause) && !wasNotSent(cause))))
      )
      const asked = Effect.catchDefect(untilAnswered(copy, retry, millis, false, leaveServer), (defect) =>
        Effect.fail((isUnknownCall(defect) ? protocolError : misunderstanding)("Store.commit", defect))
      )
      return Effect.matchEffect(asked, {
        onFailure: (error) => Effect.fail(typeof error === "string" ? unknownOutcome(requests, error) : error),
        onSuccess: (replies) =>
          // A copy without a response may have taken effect and been forgotten.
          wasLost && replies.some(({ _tag }) => _tag === "TooOld")
            ? Effect.fail(unknownOutcome(requests, "the server has forgotten the first copy"))
            : Effect.succeed(replies)
      })
    })

  const send = (request: ReadRequest, asked: CacheRequest) =>
    orProtocolError("Store.read", ask(seen.refuseOlder(sendRead(request, asked))))

  const open = (request: ChangesRequest) =>
    Stream.map(client("Store.changes", { request }, { headers }), (change) => changeCodec.decode<Change>(change))
  const changes = (request: ChangesRequest) => continuing(open, request, { retry, millis, leaveServer })

  const capabilities = { ...supported, reach: "network", limits, failoverMillis: failoverMillis(), clock } as const
  yield* reportContended(capabilities, (transactions) => client("Store.contended", { transactions }, { headers }))

  return Backend.of({
    capabilities,
    read: yield* ReadBatcher.make({ cache, send, maxCalls: maxReadCalls, maxQueueMillis: supported.maxQueueMillis }),
    readCache: cache,
    commit,
    changes,
    raiseEpoch: (above) => orProtocolError("Store.raiseEpoch", ask(client("Store.raiseEpoch", { above }, { headers }))),
    outcome: (id) => orProtocolError("Store.outcome", ask(client("Store.outcome", { id }, { headers })))
  })
})

/** A failover takes as long as the slower side needs. */
const longerOf = (own: number | undefined, ofServer: () => number | undefined) => (): number | undefined =>
  own === undefined ? ofServer() : Math.max(own, ofServer() ?? 0)

const clientWith = (cache: ReadCache) =>
  RpcClient.make(StoreRpcs, { flatten: true, disableTracing: true }).pipe(
    Effect.updateService(RpcClient.Protocol, (connection) => clearingOnLoss(connection, cache))
  )

/** Learns the store's time from the response to a call. A string is the ticket of a long response, and has none. */
const timed = <A extends { readonly nowMillis: number } | string, E>(clock: StoreClock, call: Effect.Effect<A, E>) =>
  Effect.suspend(() => {
    const mark = clock.mark()
    return Effect.map(call, (response) => {
      if (typeof response !== "string") clock.observe(response.nowMillis, mark)
      return response
    })
  })

/** Reads and commits, each sent once. */
const callsOf = (
  client: Effect.Success<ReturnType<typeof clientWith>>,
  cache: ReadCache,
  clock: StoreClock,
  headers: Options["headers"]
) => ({
  sendRead: (request: ReadRequest, asked: CacheRequest) =>
    Effect.flatMap(timed(clock, client("Store.read", { request, cache: asked }, { headers })), (response) => {
      if (typeof response !== "string") return Effect.succeed(readCodec.decode<ReadResponse>(response))
      const sent = client("Store.readInChunks", { request, cache: asked, ticket: response }, { headers })
      return Effect.map(Stream.runCollect(sent), (chunks) => joinChunks(chunks.map(readCodec.decode<ReadChunk>)))
    }),
  sendCommits: (requests: ReadonlyArray<CommitRequest>) => {
    const payload = { requests: requests.map(requestCodec.encode<CommitRequest>), cache: cache.ask() }
    return Effect.map(timed(clock, client("Store.commit", payload, { headers })), (response): ReadonlyArray<Reply> => {
      const replies = response.replies.map(replyCodec.decode<Reply>)
      // The response does not tell whether an id was known. So the writes of others' requests may never have been stored.
      const isRelayed = requests.some((request) => request.isRelayed)
      cache.addCommits(requests, isRelayed ? [] : replies, response, payload.cache)
      return replies
    })
  }
})

/** Clears the cache whenever the connection breaks. The next server may have another store, with the same versions. */
const clearingOnLoss = (
  connection: RpcClient.Protocol["Service"],
  cache: ReadCache
): RpcClient.Protocol["Service"] => ({
  ...connection,
  run: (clientId, receive) =>
    connection.run(clientId, (message) => {
      if (message._tag === "ClientProtocolError") cache.clear()
      return receive(message)
    })
})

/** How a call is retried. `LeaveServer` explains `leaveServer`. */
interface Repetition {
  readonly retry: Schedule.Schedule<unknown>
  readonly millis: number
  readonly leaveServer: (() => Effect.Effect<void>) | undefined
}

/** Continues after the last change if the connection breaks, or at the next server if this one can't reach its store. */
const continuing = <E>(
  open: (request: ChangesRequest) => Stream.Stream<Change, E>,
  request: ChangesRequest,
  { leaveServer, millis, retry }: Repetition
): Stream.Stream<Change, StoreError> =>
  Stream.suspend(() => {
    let from = request.from
    let wasOpen = false
    let lostSince = 0
    const rest = Stream.suspend(() => {
      const start = from
      const leave = leaveServer?.()
      // A stream of values resumes from a `Progress`, even if its caller needs none. A gap would cost it data.
      const progress = request.values ? request.progress || undefined : request.progress
      return open({ ...request, from, progress }).pipe(
        Stream.tap((change) => Effect.sync(() => void (from = change._tag === "Gap" ? change.to : change.version))),
        Stream.catchCause((cause): Stream.Stream<never, StoreError | string> => {
          const died = defectOf(cause)
          if (died !== undefined) return Stream.fail(protocolError("Store.changes", died.defect))
          wasOpen = !wasNotSent(cause)
          if (!isAnswer(cause)) return Stream.fail(whyUnanswered(cause))
          const refused = refusalForNow(cause)
          if (leave === undefined || !hasLostStore(refused)) return Stream.failCause(cause)
          wasOpen = from !== start
          return Stream.fromEffect(Effect.andThen(leave, Effect.fail(refused.message)))
        })
      )
    })
    // The time limit applies to one interruption. The stream may have been open for hours before the next one.
    const whileLost = Schedule.while(retry, ({ attempt, input, now }) => {
      if (wasOpen || attempt === 1) lostSince = now
      return typeof input === "string" && now - lostSince <= millis
    })
    return Stream.mapError(Stream.retry(rest, whileLost), orUnavailable)
  })

/** Counts as a lost response, so the read is sent again. */
const serverBehind = new RpcClientError({
  reason: new RpcClientDefect({ message: "the server is behind the last one", cause: undefined })
})

/**
 * The newest version that a client has seen. If servers read locally, the next one may be behind the last one. The client
 * must not go back with it, so it tries the others.
 */
const seenVersions = (isLocal: boolean, leaveServer = () => Effect.void) => {
  let newest = -1
  const note = (version: number): void => void (newest = Math.max(newest, version))
  return {
    noteCommits: (replies: ReadonlyArray<Reply>) =>
      Effect.sync(() => {
        for (const reply of replies) if (reply._tag === "Committed") note(reply.version)
      }),
    refuseOlder: <E>(asked: Effect.Effect<ReadResponse, E>): Effect.Effect<ReadResponse, E | RpcClientError> => {
      if (!isLocal) return asked
      return Effect.suspend(() => {
        const seenBefore = newest
        const leave = leaveServer()
        return Effect.tap(asked, ({ version }) => {
          note(version)
          return version < seenBefore ? Effect.andThen(leave, Effect.fail(serverBehind)) : Effect.void
        })
      })
    }
  }
}

/** Longest batch of commits in bytes. The rest of a message is for names and numbers. */
const maxBatchBytes = maxFrameBytes / 2

/**
 * The result of a batch that is too large for one message. A single request is refused. Several requests fail together,
 * and the engine then sends each one alone.
 */
const batchTooLarge = (count: number, bytes: number): Effect.Effect<ReadonlyArray<Reply>, StoreError> => {
  const message = `The commits of this batch have ${bytes} bytes together, more than the ${maxBatchBytes} of one message. Nothing was written. Commit less at once`
  const exceeded = { limit: "requestBytes", max: maxBatchBytes, actual: bytes }
  return count === 1
    ? Effect.succeed([{ _tag: "Refused", reason: "LimitExceeded", message, exceeded }])
    : Effect.fail(limitExceeded(message, exceeded))
}

const orUnavailable = (error: StoreError | string): StoreError =>
  typeof error === "string" ? notAnswered(error) : error

const notAnswered = (why: string): StoreError =>
  unavailable(`The remote store did not answer: ${why}. Nothing was written. Check that the server runs, and try again`)

const notAStore = (cause: unknown): StoreError =>
  unavailable(
    `The server does not serve a store, or has another version of @weft/server: ${Cause.pretty(Cause.die(cause))}. Nothing was read or written`,
    { cause }
  )

const unknownOutcome = (requests: ReadonlyArray<CommitRequest>, why: string): StoreError => {
  const id = requests.find((request) => request.id !== undefined)?.id
  if (id === undefined) return notAnswered(why)
  return commitUnknown(
    `The remote store did not confirm a commit: ${why}. It took effect whole, or not at all. Ask Store.outcome`,
    id
  )
}
