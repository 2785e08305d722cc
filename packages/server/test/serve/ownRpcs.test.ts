/** On a custom transport, an application serves its own RPCs beside Weft's. Neither may get in the way of the other. */
import { Effect, Layer, Schema } from "effect"
import { Rpc, RpcClient, RpcGroup } from "effect/rpc"
import { expect, it } from "vitest"
import { DMap, Store } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import { protocol, serve } from "../support/connection.ts"
import { run } from "../support/served.ts"

const api = { notes: DMap.make("notes", { key: Schema.Int, value: Schema.String }) }

it("only the application's client reaches its RPCs `batch` and `probe`", () =>
  run(
    Effect.gen(function* () {
      const Own = RpcGroup.make(Rpc.make("batch"), Rpc.make("probe"))
      const called: Array<string> = []
      const note = (tag: string) => () => Effect.sync(() => void called.push(tag))
      const handlers = Own.toLayer({ batch: note("batch"), probe: note("probe") })
      const port = yield* serve(Own.merge(Collections.rpcs(api)), Layer.merge(handlers, Collections.layerHandlers(api)))
      // These writes fill the send window, so the client probes the connection.
      const write = (key: number) => Collections.remote(api).notes.set(key, "x".repeat(50_000))
      const writes = Effect.forEach([1, 2, 3, 4], write, { concurrency: "unbounded" })
      yield* Effect.provide(writes, Layer.provide(Collections.layerRemote(api), protocol(port)))
      expect(called).toEqual([])
      const own = yield* Effect.provideContext(RpcClient.make(Own), yield* Layer.build(protocol(port)))
      yield* Effect.andThen(own.batch(), own.probe())
      expect(called).toEqual(["batch", "probe"])
    }).pipe(Effect.provide(Store.layerMemory))
  ))
