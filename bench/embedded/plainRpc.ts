/**
 * The peer of typed calls: `effect/rpc` over TCP, whose handlers call the same collections. It does not order its
 * calls, and a retry would take effect twice.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Option from "effect/Option"
import * as Rpc from "effect/rpc/Rpc"
import * as RpcClient from "effect/rpc/RpcClient"
import * as RpcGroup from "effect/rpc/RpcGroup"
import * as RpcServer from "effect/rpc/RpcServer"
import * as Schema from "effect/Schema"
import * as Scope from "effect/Scope"
import { clientProtocol, serverProtocol } from "../support/rpc.ts"
import { anyKey, anyUser, type Driver, inFibers, User } from "./model.ts"
import { inbox, users } from "./weft.ts"

const group = RpcGroup.make(
  Rpc.make("get", { payload: { key: Schema.String }, success: Schema.Option(User) }),
  Rpc.make("set", { payload: { key: Schema.String, value: User } }),
  Rpc.make("offer", { payload: { value: User } }),
  Rpc.make("take", { success: User })
)

const handlers = group.toLayer({
  get: ({ key }) => Effect.orDie(users.get(key)),
  set: ({ key, value }) => Effect.orDie(users.set(key, value)),
  offer: ({ value }) => Effect.orDie(Effect.asVoid(inbox.offer(value))),
  take: () => Effect.orDie(inbox.take)
})

export const server = (port: number) =>
  Layer.provide(RpcServer.layer(group, { disableTracing: true }), [handlers, serverProtocol(port)])

export const client = async (port: number): Promise<Driver["run"]> => {
  const runtime = ManagedRuntime.make(clientProtocol(port))
  const remote = await runtime.runPromise(
    Scope.provide(RpcClient.make(group, { disableTracing: true }), Scope.makeUnsafe())
  )
  const works = {
    get: () => Effect.map(remote.get({ key: anyKey() }), Option.getOrThrow),
    set: () => remote.set({ key: anyKey(), value: anyUser() }),
    queue: () => Effect.flatMap(remote.offer({ value: anyUser() }), () => remote.take())
  }
  return (load) => runtime.runPromise(inFibers<never>(works, load))
}
