/** A server comes back with a new file, for example because its volume is missing, while its clients go on. */
import { it } from "@effect/vitest"
import { Context, Effect, Layer, Option, References, Schema } from "effect"
import { expect } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { Backend, DMap, Store } from "@weft/domain"
import type { ReadReply } from "@weft/domain/core/commits/Commit"
import * as Move from "@weft/domain/Move"
import * as RemoteBackend from "../packages/server/src/client/RemoteBackend.ts"
import { listen, protocol, proxy, storeServer } from "../packages/server/test/support/connection.ts"
import { directory } from "../packages/server/test/support/serveProcess.ts"

const numbers = DMap.make("numbers", { key: Schema.Int, value: Schema.Int })
const calls = { read: Effect.asVoid(numbers.get(1)), write: numbers.set(1, 0) }

const serve = Effect.fnUntraced(function* (path: string) {
  const opened = yield* Layer.build(FileBackend.layer({ path }))
  const port = yield* Effect.provideContext(listen(storeServer), opened)
  return { port, backend: Context.get(opened, Backend) }
})

const clientOf = (port: number) =>
  Effect.map(Layer.build(Store.layer(Layer.provide(RemoteBackend.layer(), protocol(port, "binary")))), (context) =>
    Effect.provideContext(context)
  )

it.live.each(["read", "write"] as const)("a client refuses the new file from its first %s until a new epoch", (first) =>
  Effect.gen(function* () {
    const here = yield* directory
    const [old, next] = [yield* serve(`${here}/old`), yield* serve(`${here}/next`)]
    let { port } = old
    const between = yield* proxy(() => port)
    const [client, other] = [yield* clientOf(between.port), yield* clientOf(next.port)]
    yield* client(Effect.replicateEffect(numbers.set(1, 1), 10))
    yield* other(numbers.set(1, 2))
    port = next.port
    between.cut()
    const refusal = { reason: { _tag: "Denied", code: "OtherStore" } }
    expect(yield* Effect.flip(client(calls[first]))).toMatchObject(refusal)
    // The new file passes the versions of the old one.
    yield* other(Effect.replicateEffect(numbers.set(2, 2), 30))
    for (const call of Object.values(calls)) expect(yield* Effect.flip(client(call))).toMatchObject(refusal)
    yield* next.backend.raiseEpoch!((yield* next.backend.read({ keys: [], ranges: [] })).version)
    expect(yield* client(numbers.get(1))).toEqual(Option.some(2))
  }).pipe(Effect.provideService(References.MinimumLogLevel, "None"))
)

it.live("after a move to a store with local reads, a client does not refuse a server that is behind", () =>
  Effect.gen(function* () {
    const here = yield* directory
    const [old, next] = [yield* serve(`${here}/old`), yield* serve(`${here}/next`)]
    const nothing = { keys: [], ranges: [] }
    const lateReplies: Array<ReadReply> = []
    const to = Layer.succeed(Backend, {
      ...next.backend,
      capabilities: { ...next.backend.capabilities, reads: "local" },
      read: (request) => Effect.map(next.backend.read(request), (reply) => lateReplies.pop() ?? reply)
    })
    const from = Layer.succeed(Backend, old.backend)
    const port = yield* Effect.provide(listen(storeServer), [from, Layer.succeed(Move.Places, () => to)])
    const client = yield* Effect.provideContext(RemoteBackend.make(), yield* Layer.build(protocol(port, "binary")))
    yield* Move.run({ from, to, name: "next" })
    const before = yield* client.read(nothing)
    yield* Effect.provide(numbers.set(1, 1), Store.layer(to))
    const { version } = yield* client.read(nothing)
    lateReplies.push(before)
    expect((yield* client.read(nothing)).version).toBeGreaterThanOrEqual(version)
  }).pipe(Effect.provideService(References.MinimumLogLevel, "None"))
)
