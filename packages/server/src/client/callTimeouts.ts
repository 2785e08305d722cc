/**
 * Times out RPC calls that get no response although the connection works. One fiber watches all calls of
 * a connection, because a timer for each would cost as much as the call itself.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import { RpcClientDefect, RpcClientError } from "effect/rpc/RpcClientError"
import type { RequestEncoded, FromServerEncoded } from "effect/rpc/RpcMessage"
import type * as RpcClient from "effect/rpc/RpcClient"
import { isOrderOfMutation } from "../protocol/calls/callOrder.ts"

type Protocol = RpcClient.Protocol["Service"]

interface OpenCall {
  readonly clientId: number
  readonly sinceMillis: number
}

/** The number of checks for overdue calls within one time limit. */
const checksPerLimit = 8

/** A time in milliseconds that does not change if somebody sets the clock. */
export const steadyMillis = (clock: Clock.Clock): number => Number(clock.monotonicTimeNanosUnsafe()) / 1e6

/**
 * Wraps a protocol so that an overdue call fails with `RpcClientError`. Mutations, and calls with a tag in `waits`, may
 * take any time.
 */
export const withCallTimeouts = (
  protocol: Protocol,
  limitMillis: () => number,
  waits: ReadonlySet<string>
): Effect.Effect<Protocol, never, Scope.Scope> =>
  Effect.gen(function* () {
    // In the order of their start.
    const open = new Map<RequestEncoded["id"], OpenCall>()
    const clients = new Map<number, (response: FromServerEncoded) => Effect.Effect<void>>()
    const clock = yield* Clock.Clock
    const scope = yield* Effect.scope

    /**
     * Tells the server to interrupt a call. That message is sent in the background, because sending blocks while the
     * server does not read, and the call must end anyway.
     */
    const interrupt = (clientId: number, requestId: RequestEncoded["id"]) => {
      open.delete(requestId)
      const sent = Effect.timeout(protocol.send(clientId, { _tag: "Interrupt", requestId }), limitMillis())
      return Effect.asVoid(Effect.forkIn(Effect.ignore(sent), scope, { startImmediately: true }))
    }

    const end = Effect.fnUntraced(function* (requestId: RequestEncoded["id"], { clientId }: OpenCall) {
      const reason = new RpcClientDefect({ message: `no response within ${limitMillis()} ms`, cause: undefined })
      const error = new RpcClientError({ reason })
      yield* interrupt(clientId, requestId)
      yield* clients.get(clientId)?.({ _tag: "ClientProtocolError", error, requestIds: [requestId] }) ?? Effect.void
    })

    const check = Effect.gen(function* () {
      const latest = steadyMillis(clock) - limitMillis()
      for (const [id, call] of open) {
        if (call.sinceMillis > latest) break
        yield* end(id, call)
      }
    })
    const pause = Effect.suspend(() => Effect.sleep(limitMillis() / checksPerLimit))
    yield* Effect.forkScoped(Effect.forever(Effect.andThen(pause, check)))

    return {
      ...protocol,
      send: (clientId, request, transferables) => {
        if (request._tag === "Request" && !waits.has(request.tag) && !request.headers.some(isOrderOfMutation))
          open.set(request.id, { clientId, sinceMillis: steadyMillis(clock) })
        else if (request._tag === "Interrupt") return interrupt(clientId, request.requestId)
        return protocol.send(clientId, request, transferables)
      },
      run: (clientId, receive) => {
        clients.set(clientId, receive)
        return protocol.run(clientId, (response) => {
          if (response._tag === "Exit") open.delete(response.requestId)
          // The connection is lost, and all its calls with it.
          else if (response._tag === "ClientProtocolError" || response._tag === "Defect") open.clear()
          return receive(response)
        })
      }
    }
  })
