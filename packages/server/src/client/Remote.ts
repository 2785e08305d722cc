/**
 * The connection of a client to a server, over which remote handles use the collections in the server's store. It
 * retries calls whose response was lost.
 *
 * Remote handles require the service `Remote` instead of `Store`. So the types reject them inside a transaction.
 */
import * as Context from "effect/Context"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import * as RpcClient from "effect/rpc/RpcClient"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import { wholeOption } from "@weft/domain/extension"
import { isInTransaction, NamespaceMismatch } from "@weft/domain/internal"
import { HolderSessions, unlessCutOff, untilCutOff } from "@weft/domain/internal/client"
import { commitUnknown, denied, undecodable } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { ifSameVersion, weftVersion } from "@weft/domain/internal/copies"
import { CallIds } from "./CallIds.ts"
import { type Client, make as makeClient, noHeaders, type Route } from "./calls.ts"
import { type ClientSession, type Connection, makeSessions } from "./ClientSession.ts"
import { datedCalls } from "./datedCalls.ts"
import { outsideRemoteLocks, streamHeaders, withSessionHeaders } from "./fences.ts"
import { LiveQueries } from "./LiveQueries.ts"
import type { LiveClient, LiveQuery } from "./LiveTypes.ts"
import { Servers } from "./Servers.ts"
import type { Mode } from "../protocol/Mode.ts"
import { type CallId, deduplicationMillis, shownId } from "../protocol/callId.ts"
import { defaultMaxCalls, Open } from "../protocol/callLimits.ts"
import { isUnreadableResult } from "../protocol/protocolError.ts"
import type { Resume } from "./resume.ts"

/** How a connection retries calls. */
export interface RemoteOptions {
  /** Backoff after a call without a response. Default: exponential from 50 ms to 500 ms, with jitter. */
  readonly retry?: Schedule.Schedule<unknown> | undefined
  /**
   * How long a call is retried before it fails: a write that was sent with `CommitUnknown`, any other call with
   * `Unavailable`. Default: 15 times `failoverMillis`, so 30 seconds. At most half an hour, because servers keep results
   * for an hour. An interrupted write waits this long for its result. An interrupted take waits until the server has
   * requeued what it took. Both stop waiting if the caller loses its lock or lease.
   */
  readonly timeout?: Duration.Input | undefined
  /**
   * Maximum number of calls, waits and streams at once, including retried ones. The next one fails with
   * `LimitExceeded` and is not sent. Default 10,000.
   */
  readonly maxCalls?: number | undefined
}

/** Sends calls to the server. `tag` is the name of the remote operation. */
export interface RemoteShape {
  /** The version of the copy of Weft that has made the connection. */
  readonly weftVersion: string
  /**
   * Calls an operation that has one result. `mode` says whether the call may be retried. Upkeep, such as a release, does
   * not count towards `maxCalls`, and no lock fences it.
   */
  readonly call: (tag: string, mode: Mode, payload: unknown, isUpkeep?: boolean) => Effect.Effect<any, StoreError>
  /**
   * Returns the session of this connection in a store, by the key of its service. If there is none, or it was lost, begins
   * to open one, and does not wait for that.
   */
  readonly session: (store?: string) => Effect.Effect<ClientSession>
  /** Calls an operation that reads a list. If that is too long for one message, the stream `chunksTag` sends it. */
  readonly list: (tag: string, chunksTag: string, payload: unknown) => Effect.Effect<any, StoreError>
  /** Calls an operation whose result is a stream. With `resume`, it goes on after a lost connection. */
  readonly feed: (tag: string, payload: unknown, resume?: Resume<any, any>) => Stream.Stream<any, StoreError>
  readonly live: LiveClient
  /** Streams the results that a query has in the snapshots of `live`. */
  readonly follow: <A, E>(query: LiveQuery<A, E>) => Stream.Stream<A, E | StoreError>
}

/** The connection that remote handles use. */
export class Remote extends Context.Service<Remote, RemoteShape>()("@weft/Store/remote") {}

/** Returns the connection. Fails if another version of Weft has made it. */
export const currentRemote: Effect.Effect<RemoteShape, StoreError, Remote> = Effect.flatMap(Remote, (remote) =>
  ifSameVersion("the connection", remote.weftVersion, remote)
)

const maxTimeoutMillis = deduplicationMillis / 2

/** Makes a connection for a group, over the protocol in the context. `routes` has each tag of the group. */
export const make = (
  group: RpcGroup.RpcGroup<any>,
  routes: ReadonlyMap<string, Route>,
  options: RemoteOptions = {}
): Effect.Effect<RemoteShape, never, RpcClient.Protocol | Scope.Scope> =>
  Effect.gen(function* () {
    const client = yield* makeClient(group, routes, { ...options, maxTimeoutMillis })
    const { ask, listen, retry, timeoutMillis } = client
    const live = new LiveQueries(client, yield* Servers, (yield* RpcClient.Protocol).supportsAck)
    yield* Effect.addFinalizer(() => Effect.sync(() => live.close()))
    const open = new Open("maxCalls", wholeOption("maxCalls", options.maxCalls ?? defaultMaxCalls), "client")

    const { connection, session } = yield* makeSessions({
      call: (tag, payload) => ask(tag, payload, noHeaders),
      retry
    })

    const write = writer({ ask, connection, retry, timeoutMillis }, yield* datedCalls, live, routes)

    const start = (tag: string, mode: Mode, payload: unknown) => (fiber: Fiber.Fiber<unknown, unknown>) => {
      const defect = misplaced(tag, fiber)
      if (defect !== undefined) return Effect.die(defect)
      if (mode !== "read" && mode !== "wait") return write(tag, payload, mode, fiber)
      return withSessionHeaders(fiber, connection, noHeaders, (headers) =>
        ask(tag, payload, headers, undefined, mode === "read" ? cutOffOf(fiber) : undefined)
      )
    }

    const call: RemoteShape["call"] = (tag, mode, payload, isUpkeep = false) =>
      isUpkeep
        ? outsideRemoteLocks(Effect.withFiber(start(tag, mode, payload)))
        : open.call(tag, start(tag, mode, payload))

    return {
      weftVersion,
      call,
      session,
      live,
      follow: (query) =>
        Stream.unwrap(
          Effect.withFiber((fiber) => {
            const defect = misplaced(query["~request"].tag, fiber)
            return defect === undefined ? Effect.succeed(live.stream(query)) : Effect.die(defect)
          })
        ),
      list: (tag, chunksTag, payload) =>
        Effect.catchIf(call(tag, "read", payload), isTooLong, () =>
          Effect.map(call(chunksTag, "read", payload), (chunks: ReadonlyArray<ReadonlyArray<unknown>>) => chunks.flat())
        ),
      feed: (tag, payload, resume) =>
        open.stream(
          tag,
          Stream.unwrap(
            Effect.withFiber((fiber) => {
              const defect = misplaced(tag, fiber)
              if (defect !== undefined) return Effect.die(defect)
              return Effect.map(streamHeaders(fiber, connection), (headers) => listen(tag, payload, headers, resume))
            })
          )
        )
    }
  })

interface WriterOptions extends Pick<Client, "ask" | "retry" | "timeoutMillis"> {
  readonly connection: Connection
}

/**
 * Ends a call when the caller loses a lock or a lease that it holds now. A finalizer that runs after the loss may still
 * make calls.
 */
const cutOffOf = (fiber: Fiber.Fiber<unknown, unknown>): Effect.Effect<void> | undefined => {
  const all = fiber.getRef(HolderSessions)
  const sessions = all.length === 0 ? all : all.filter((session) => !session.isLost())
  return sessions.length === 0 ? undefined : untilCutOff(sessions)
}

/** Returns the function that sends calls with an id, so that they take effect once. */
const writer = (
  { ask, connection, retry, timeoutMillis }: WriterOptions,
  dated: Effect.Success<typeof datedCalls>,
  live: LiveQueries,
  routes: ReadonlyMap<string, Route>
) => {
  const ids = new CallIds()

  /** The caller of a take was interrupted. Until the server has answered, it may have taken something. */
  const requeue = (tag: string, id: CallId, lost: (loss: string) => StoreError) => {
    const asked = ask(`${tag.slice(0, tag.lastIndexOf("."))}.requeue`, id, noHeaders, lost)
    const requeued = Effect.andThen(
      Effect.retry(asked, { schedule: Schedule.upTo(retry, { duration: timeoutMillis() }), while: isTemporary }).pipe(
        Effect.mapError((error) => (error.isTemporary ? lost(error.reason.message) : error))
      ),
      Effect.sync(() => ids.release(id))
    )
    // If the caller is cut off, this goes on without it.
    return Effect.suspend(() =>
      unlessCutOff(Fiber.join(connection.fork(requeued)), Effect.fail(lost("the caller's session has ended")))
    )
  }

  return (tag: string, payload: unknown, mode: Mode, fiber: Fiber.Fiber<unknown, unknown>) => {
    const id = ids.next()
    let misunderstanding: string | undefined
    let isRequeued = false
    const lost = (loss: string, defect?: unknown) => {
      if (defect !== undefined) misunderstanding = loss
      return mode === "write" && isUnreadableResult(defect)
        ? unreadableResult(tag, loss)
        : unknownOutcome(tag, id, loss)
    }
    const send = (own: typeof noHeaders) =>
      withSessionHeaders(fiber, connection, own, (headers) => ask(tag, payload, headers, lost, cutOffOf(fiber)))
    const route = routes.get(tag)
    // A take that is interrupted while it waits for the snapshot is requeued, too.
    const sent = live.write(route?.isUpkeep === true ? undefined : route?.store, fiber, (more) => {
      const copies = dated(id, mode === "await", more ? (own) => send({ ...own, ...more }) : send, lost)
      return mode === "write" ? Effect.uninterruptible(copies) : copies
    })
    const asked = Effect.onExitPrimitive(sent, (exit) => {
      const isUndelivered =
        Exit.hasInterrupts(exit) ||
        misunderstanding !== undefined ||
        Option.exists(Exit.findErrorOption(exit), isTooLong)
      if (mode !== "write" && isUndelivered)
        return Effect.tap(
          requeue(tag, id, lost),
          Effect.sync(() => (isRequeued = true))
        )
      ids.release(id)
      return undefined
    })
    if (mode === "write") return asked
    // The server may have taken an item that this process can't read. That item is back in its place by now.
    return Effect.mapError(asked, (error) =>
      isRequeued && misunderstanding !== undefined ? denied(`${misunderstanding}. Nothing was taken`) : error
    )
  }
}

const isTemporary = (error: StoreError): boolean => error.isTemporary

/** Whether the server has read or taken too much for one response. */
const isTooLong = (error: unknown): boolean =>
  StoreError.is(error) && error.reason._tag === "LimitExceeded" && error.reason.limit === "maxFrameBytes"

/** The defect of a remote call inside a transaction, which it can't join. */
const misplaced = (tag: string, { context }: Fiber.Fiber<unknown, unknown>): NamespaceMismatch | undefined =>
  isInTransaction(context) ? new NamespaceMismatch(tag, Remote.key) : undefined

const unreadableResult = (tag: string, why: string): StoreError =>
  undecodable(`${tag} has taken effect, but this client can't read its result. Do not repeat it. ${why}`, { key: tag })

const unknownOutcome = (tag: string, id: CallId, loss: string): StoreError =>
  commitUnknown(
    `${tag} was sent and not answered: ${loss}. It has taken effect once or not at all; ` +
      `look at what it should have changed before you do it again`,
    shownId(id)
  )
