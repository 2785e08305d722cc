/**
 * The connection under every client: `RemoteBackend`, remote handles and `Members`. It works on any protocol of
 * `effect/rpc`. It sends calls in order, limits their time, retries them, leaves a server that has lost its store, and
 * opens streams again.
 */
import * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as FiberSet from "effect/FiberSet"
import * as Schedule from "effect/Schedule"
import * as Scheduler from "effect/Scheduler"
import * as Stream from "effect/Stream"
import * as Rpc from "effect/rpc/Rpc"
import * as RpcClient from "effect/rpc/RpcClient"
import type { RpcClientError } from "effect/rpc/RpcClientError"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import { timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import { unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { orderHeader } from "../protocol/callOrder.ts"
import { identityHeader } from "../protocol/storeIdentity.ts"
import { steadyMillis, withCallTimeouts } from "./callTimeouts.ts"
import { Outbox, type Place } from "./Outbox.ts"
import { type Resumption, resuming } from "./resume.ts"
import { denialOf, isAnswer, isFinal, retryOf, untilAnswered, wasNotSent, whyUnanswered } from "./retry.ts"
import { Servers } from "./Servers.ts"

export type Headers = Readonly<Record<string, string>>

export interface Options {
  /** Tags of calls that may take any time. */
  readonly waits?: ReadonlySet<string> | undefined
  readonly retry?: Schedule.Schedule<unknown> | undefined
  readonly timeout?: Duration.Input | undefined
  readonly maxTimeoutMillis?: number | undefined
  readonly failoverMillis?: number | undefined
  /** Returns the identity of the store that a call is for, if the client knows it (`protocol/storeIdentity.ts`). */
  readonly identityOf?: ((tag: string) => string | undefined) | undefined
}

export interface Call {
  readonly tag: string
  readonly headers?: Headers | undefined
  /** Makes the error of a call that writes, if it was sent and not answered. Without this, it is `Unavailable`. */
  readonly unknown?: ((loss: string) => StoreError) | undefined
  /** Called when a copy is lost that may have taken effect. */
  readonly onLoss?: (() => void) | undefined
  /** What the call takes of the send window. Without this, only a lost connection holds it back. */
  readonly bytes?: number | undefined
  /** Calls with the same line take effect in order. */
  readonly line?: string | undefined
  /** A shorter time limit than that of the connection, in milliseconds. */
  readonly maxMillis?: number | undefined
  /** When this ends, the call ends as if its time were over. */
  readonly cutOff?: Effect.Effect<void> | undefined
}

/** The options of `RpcClient` for one copy of a call. */
export interface Sent {
  readonly headers: Headers | undefined
}

type Send<A> = (sent: Sent) => A

/** No server has this call, so each refuses it at once. That shows that all before it has arrived (`SendWindow.ts`). */
const Probe = Rpc.make("probe")

export const notAnswered = (tag: string, loss: string): StoreError =>
  unavailable(`${tag} was not answered: ${loss}. Nothing was changed. Check that the server runs, and try again`)

type Protocol = RpcClient.Protocol["Service"]

/** Tells the outbox what the protocol does. */
const reporting = (protocol: Protocol, outbox: Outbox): Protocol => ({
  ...protocol,
  send: (clientId, request, transferables) => {
    if (request._tag === "Request")
      for (const [name, text] of request.headers) if (name === orderHeader) outbox.written(text)
    return protocol.send(clientId, request, transferables)
  },
  run: (clientId, receive) =>
    protocol.run(clientId, (message) => {
      if (message._tag === "ClientProtocolError" && wasNotSent(Cause.fail(message.error)))
        outbox.notConnected(message.error)
      return receive(message)
    })
})

export type Connected<R extends Rpc.Any> = Effect.Success<ReturnType<typeof connect<R>>>

/** Makes a client for the calls of `group`, over the protocol in the context. */
export const connect = Effect.fnUntraced(function* <R extends Rpc.Any>(group: RpcGroup.RpcGroup<R>, options: Options) {
  const { identityOf, maxTimeoutMillis = Number.POSITIVE_INFINITY, waits = new Set() } = options
  const [servers, clock, given] = [yield* Servers, yield* Clock.Clock, yield* RpcClient.Protocol]
  /** A failover takes as long as the slower side needs. */
  const failoverMillis = () => Math.max(options.failoverMillis ?? 0, servers.failoverMillis() ?? 0) || undefined
  const setMillis = options.timeout === undefined ? undefined : Duration.toMillis(options.timeout)
  const timeoutMillis = () => Math.min(setMillis ?? timeoutsOf(failoverMillis()).callMillis, maxTimeoutMillis)
  const fork = yield* FiberSet.makeRuntime<never, unknown, never>()
  const dispatcher = yield* Effect.withFiber((fiber) => Effect.succeed(fiber.currentDispatcher))
  const outbox: Outbox = new Outbox({
    isConnected: servers.isConnected,
    later: (task) => dispatcher.scheduleTask(task, 0),
    probe: (window) => {
      const ended = window.probe(steadyMillis(clock))
      fork(Effect.map(Effect.exit(probe), () => (ended(steadyMillis(clock)), outbox.wake())))
    }
  })
  const protocol = reporting(yield* withCallTimeouts(given, timeoutMillis, waits), outbox)
  const made = RpcClient.make(group.add(Probe), { flatten: true, disableTracing: true })
  const client: unknown = yield* Effect.provideService(made, RpcClient.Protocol, protocol)
  const probe = (client as RpcClient.RpcClient.Flat<typeof Probe>)("probe", undefined)
  // After the client has closed, no call gets a response.
  let isClosed = false
  servers.onConnect.add(outbox.connected)
  yield* Effect.addFinalizer(() =>
    Effect.sync(() => {
      isClosed = true
      servers.onConnect.delete(outbox.connected)
      outbox.close()
    })
  )
  const retry = Schedule.while(options.retry ?? retryOf(timeoutsOf(failoverMillis())), () => !isClosed)

  const start = <A>({ headers, tag }: Call, place: Place, send: Send<A>): A => {
    const identity = identityOf?.(tag)
    const order = outbox.start(place)
    if (identity === undefined && order === undefined) return send({ headers })
    const all = { ...headers }
    if (identity !== undefined) all[identityHeader] = identity
    if (order !== undefined) all[orderHeader] = order
    return send({ headers: all })
  }

  return {
    client: client as RpcClient.RpcClient.Flat<R, RpcClientError>,
    codecFor: given.codecFor,
    failoverMillis,
    timeoutMillis,
    retry,
    leave: servers.leave,
    fork,
    ...sending({ clock, outbox, retry, servers, start, timeoutMillis, waits, hasOrder: given.supportsAck })
  }
})

interface Sender {
  readonly clock: Clock.Clock
  readonly outbox: Outbox
  readonly retry: Schedule.Schedule<unknown>
  readonly servers: Servers
  readonly start: <A>(call: Call, place: Place, send: Send<A>) => A
  readonly timeoutMillis: () => number
  readonly waits: ReadonlySet<string>
  /** `false` for HTTP, whose requests arrive in any order. */
  readonly hasOrder: boolean
}

/**
 * `RpcClient` installs its interruption handler one step before it forks the fiber that this handler interrupts. A caller
 * that yields in between and is interrupted there dies without running any finalizer. So a copy starts without a yield.
 */
const withoutYields = <A, E>(copy: Effect.Effect<A, E>): Effect.Effect<A, E> =>
  Effect.provideService(copy, Scheduler.PreventSchedulerYield, true)

const sending = ({ clock, hasOrder, outbox, retry, servers, start, timeoutMillis, waits }: Sender) => {
  const { leave } = servers

  /** The way of a call that has to wait, or whose `first` copy has failed. */
  const retried = <A, E>(call: Call, send: Send<Effect.Effect<A, E>>, place: Place, first?: FirstCopy<E>) => {
    const { cutOff, maxMillis = Number.POSITIVE_INFINITY, onLoss, tag, unknown } = call
    const limitMillis = waits.has(tag) ? maxMillis : Math.min(timeoutMillis(), maxMillis)
    let mayStart = first === undefined && outbox.mayStart(place)
    const startCopy = () => withoutYields(start(call, place, send))
    const copy = Effect.suspend(() => (mayStart ? startCopy() : Effect.flatMap(outbox.turn(place), startCopy)))
    if (first === undefined) outbox.hold(place)
    return untilAnswered(copy, {
      first: first?.cause,
      retry,
      millis: limitMillis - (first === undefined ? 0 : steadyMillis(clock) - first.sentMillis),
      cutOff,
      leave,
      onLoss,
      mayHaveWritten: unknown !== undefined && !waits.has(tag),
      endCopy: () => {
        const wasSent = place.state === "sent"
        mayStart = false
        outbox.hold(place)
        return wasSent
      },
      unanswered: (loss, wasSent) => (wasSent && unknown !== undefined ? unknown(loss) : notAnswered(tag, loss))
    })
  }

  /**
   * Retries a call until there is a result or its time is over. A call that was never sent fails with `Unavailable`.
   * Defects pass.
   */
  const ask = <A, E>(call: Call, send: Send<Effect.Effect<A, E>>): Effect.Effect<A, StoreError> =>
    Effect.suspend(() => {
      let place: Place | undefined
      const asked = Effect.suspend(() => {
        const own = (place = outbox.add(call.bytes, hasOrder ? call.line : undefined))
        if (call.cutOff !== undefined || call.maxMillis !== undefined || !outbox.mayStart(own))
          return retried(call, send, own)
        // Most calls are answered, and need no timer of their own (`callTimeouts.ts`).
        const sentMillis = steadyMillis(clock)
        return Effect.catchCause(withoutYields(start(call, own, send)), (cause) =>
          isFinal(cause) ? Effect.failCause(cause) : retried(call, send, own, { cause, sentMillis })
        )
      })
      return Effect.onExitPrimitive(asked, (exit) => void (place && outbox.remove(place, outcomeOf(exit))))
    })

  /**
   * Opens a stream. It fails with `Unavailable` if the connection breaks, unless it has a `resumption`. Defects pass.
   */
  const listen = <P, A, E>(
    call: Call,
    payload: P,
    open: (payload: P) => Send<Stream.Stream<A, E>>,
    resumption?: Resumption<P, A>
  ): Stream.Stream<A, StoreError> => {
    const opened = (next: P) =>
      Stream.unwrap(
        Effect.suspend(() => {
          const place = outbox.add()
          const turn = outbox.mayStart(place) ? Effect.void : outbox.turn(place)
          const started = Effect.map(turn, () => start(call, place, open(next)))
          return Effect.onExitPrimitive(started, () => void outbox.remove(place, "failed"))
        })
      )
    const stream =
      resumption === undefined
        ? Stream.unwrap(Effect.as(counted(servers.unresumable), opened(payload)))
        : resuming(opened, payload, resumption, { clock, leave, retry, timeoutMillis })
    return Stream.catchCause(stream, (cause) =>
      isAnswer(cause)
        ? Stream.failCause(cause)
        : Stream.fail(denialOf(cause) ?? notAnswered(call.tag, whyUnanswered(cause)))
    )
  }

  return { ask, listen }
}

const counted = (open: { count: number }) =>
  Effect.acquireRelease(
    Effect.sync(() => open.count++),
    () => Effect.sync(() => open.count--)
  )

interface FirstCopy<E> {
  readonly cause: Cause.Cause<E>
  readonly sentMillis: number
}

/** An interrupted call may still take effect, too. */
const outcomeOf = (exit: Exit.Exit<unknown, unknown>) => {
  if (Exit.isSuccess(exit)) return "succeeded"
  return isAnswer(exit.cause) ? "failed" : "unknown"
}
