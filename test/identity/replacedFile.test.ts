/**
 * A server restarts with an older copy of its file, while its clients keep running. They must refuse it with
 * `OtherStore` until its epoch is raised.
 */
import { copyFileSync } from "node:fs"
import { it } from "@effect/vitest"
import { Context, Effect, Layer, Option, References, Schema } from "effect"
import { expect } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { DMap, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import type { ReadReply } from "@weft/domain/core/commits/Commit"
import * as Move from "@weft/domain/Move"
import * as RemoteBackend from "../../packages/server/src/client/RemoteBackend.ts"
import { listen, protocol, proxy, storeServer } from "../../packages/server/test/support/connection.ts"
import { directory } from "../../packages/server/test/support/serveProcess.ts"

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

it.live.each(["before", "after"])(
  "a client rejects an old copy of the file, opened %s the client's last commit, until raiseEpoch",
  (when) =>
    Effect.gen(function* () {
      const here = yield* directory
      yield* Effect.scoped(FileBackend.make({ path: `${here}/old` }))
      copyFileSync(`${here}/old`, `${here}/next`)
      const early = when === "before" ? yield* serve(`${here}/next`) : undefined
      let { port } = yield* serve(`${here}/old`)
      const tcpProxy = yield* proxy(() => port)
      const client = yield* clientOf(tcpProxy.port)
      yield* client(Effect.replicateEffect(numbers.set(1, 1), 10))
      // The server compares times in whole milliseconds.
      yield* Effect.sleep(5)
      const next = early ?? (yield* serve(`${here}/next`))
      port = next.port
      tcpProxy.cut()
      const refusal = { reason: { _tag: "Denied", code: "OtherStore" } }
      if (when === "before") expect(yield* Effect.flip(client(calls.read))).toMatchObject(refusal)
      // The copy's version overtakes the lost versions.
      yield* (yield* clientOf(next.port))(Effect.replicateEffect(numbers.set(1, 2), 30))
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
    const port = yield* Effect.provide(listen(storeServer), [from, Layer.succeed(Move.Locations, () => to)])
    const client = yield* Effect.provideContext(RemoteBackend.make(), yield* Layer.build(protocol(port, "binary")))
    yield* Move.run({ from, to, name: "next" })
    const before = yield* client.read(nothing)
    yield* Effect.provide(numbers.set(1, 1), Store.layer(to))
    const { version } = yield* client.read(nothing)
    lateReplies.push(before)
    expect((yield* client.read(nothing)).version).toBeGreaterThanOrEqual(version)
  }).pipe(Effect.provideService(References.MinimumLogLevel, "None"))
)
