/**
 * What a server does around each call of a collection: it counts the calls of a connection, checks the rights of users,
 * and turns defects into typed errors.
 */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { Headers } from "effect/http/Headers"
import type { ServerClient } from "effect/rpc/Rpc"
import type { StoreError } from "@weft/domain/StoreError"
import { User } from "../auth/Rights.ts"
import { Open } from "../protocol/callLimits.ts"
import { streamWithoutDefects, withoutDefects } from "./defects.ts"
import { permitted, permittedStream, type Target } from "../auth/permitted.ts"
import { answerWhenRead, partsWhenRead } from "./backpressure.ts"

/** What `effect/rpc` tells a handler of a call. */
export interface Call {
  readonly client: ServerClient
  readonly headers: Headers
}

/**
 * `target` is `undefined` if a call needs no right. The handler must pass what it does to `permit`, which checks the right
 * first. A call that is retried needs no right for the result that it has already.
 */
type Guard<S> = (
  name: string,
  target: Target | undefined,
  handler: (payload: unknown, call: Call, permit: (run: S) => S) => S
) => (payload: unknown, call: Call) => S

/** Returns the guards of one server, for calls with one result and for streams. */
export const guards = (
  maxCalls: number
): {
  readonly call: Guard<Effect.Effect<any, StoreError, any>>
  readonly stream: Guard<Stream.Stream<any, StoreError, any>>
} => {
  const open = new WeakMap<ServerClient, Open>()
  const openOf = (client: ServerClient): Open => {
    let own = open.get(client)
    if (own === undefined) open.set(client, (own = new Open("maxCalls", maxCalls, "server")))
    return own
  }
  return {
    call: (name, target, handler) => (payload, call) => {
      const counted = openOf(call.client).call(name, (fiber) => {
        const user = fiber.getRef(User)
        return handler(payload, call, (run) =>
          user === undefined || target === undefined ? run : permitted(user, target, run)
        )
      })
      return withoutDefects(name, answerWhenRead(counted))
    },
    stream: (name, target, handler) => (payload, call) => {
      const opened = Effect.map(User, (user) =>
        handler(payload, call, (run) =>
          user === undefined || target === undefined ? run : permittedStream(user, target, run)
        )
      )
      return streamWithoutDefects(name, partsWhenRead(openOf(call.client).stream(name, Stream.unwrap(opened))))
    }
  }
}
