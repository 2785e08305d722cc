/**
 * Every decoder of `SchemaBinary` in Weft must choose the member of a union by its tag. Effect alone doesn't if another
 * member has no tag, so `visibleTags.ts` works around that.
 */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Exit, Layer, Option, Schema } from "effect"
import * as SchemaBinary from "effect/encoding/SchemaBinary"
import { RpcSerialization } from "effect/rpc/RpcSerialization"
import { SocketServer } from "effect/socket"
import { DMap, Store } from "@weft/domain"
import { Client, Collections, ServerFunction } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { byteCodec, uncheckedCodec } from "../../packages/raft/src/replicated/Definition.ts"
import { layerSerialization } from "../../packages/server/src/protocol/store/StoreRpcs.ts"
import { longQueueTime } from "../../packages/server/test/support/longQueueTime.ts"
import { unions } from "./unions.ts"

const samples = Object.entries(unions).map(([name, sample]) => ({ name, ...sample }))

describe("a union with a member without a tag", () => {
  it("still needs visibleTags.ts (if this fails, require this Effect version, and delete both files)", () => {
    const codec = SchemaBinary.toCodec(unions.nullable.schema)
    const bytes = Schema.encodeSync(codec)(unions.nullable.value)
    assert.throws(() => Schema.decodeSync(codec)(bytes))
  })

  it.each(samples)("is read by the replicas of Raft: $name", ({ schema, value }) => {
    const bytes = byteCodec(schema).encode(value)
    assert.deepStrictEqual(byteCodec(schema).decode(bytes), value)
    assert.deepStrictEqual(uncheckedCodec(schema).decode(bytes), value)
  })

  // Typed calls send JSON, but an application may use this serialization for RPCs of its own.
  it.effect.each(samples)("is read by the serialization of RPC: $name", ({ schema, value }) =>
    Effect.gen(function* () {
      const codec = (yield* RpcSerialization).codecFor(Schema.Exit(schema, schema, Schema.Defect()))
      for (const exit of [Exit.succeed(value), Exit.fail(value)]) {
        const bytes = yield* Schema.encodeEffect(codec)(exit)
        assert.deepStrictEqual(yield* Schema.decodeEffect(codec)(bytes), exit)
      }
    }).pipe(Effect.provide(layerSerialization))
  )

  it.live.each(samples)("is stored, and passes RPC as a payload, a result and an error: $name", ({ schema, value }) => {
    const map = DMap.make("map", { key: Schema.String, value: schema })
    const refuse = ServerFunction.make("refuse", {
      payload: { value: schema },
      success: Schema.Void,
      error: schema,
      run: (payload) => Effect.fail(payload.value)
    })
    const api = { map, refuse }
    const remote = Collections.remote(api)
    const calls = Effect.gen(function* () {
      yield* remote.map.set("a", value)
      assert.deepStrictEqual(yield* map.get("a"), Option.some(value))
      assert.deepStrictEqual(yield* remote.map.get("a"), Option.some(value))
      assert.deepStrictEqual(yield* Effect.flip(remote.refuse({ value })), value)
    })
    const server = StoreServer.layerWith(api, { port: 0, ...longQueueTime })
    return SocketServer.SocketServer.use(({ address }) =>
      Effect.provide(calls, Client.layer(api, `weft://${address}`))
    ).pipe(Effect.provide(Layer.provideMerge(server, Store.layerMemory)))
  })
})
