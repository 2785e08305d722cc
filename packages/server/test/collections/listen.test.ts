/**
 * Tests `Changes.listen` on the streams of remote handles: once it has returned, the stream must have every later
 * write.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { it } from "vitest"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { checkListening, checkMerged, listened, sourcesOf } from "@weft/domain/test/collections/listenLaws"
import * as FarStore from "@weft/domain/test/FarStore"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { serveApi } from "../support/clients.ts"
import { run } from "../support/served.ts"

it("after listen on a slow server, a client receives every write made through another server", () =>
  Effect.gen(function* () {
    const store = MemoryBackend.make()
    const connect = (backend: typeof store) =>
      Effect.flatMap(serveApi(listened, backend), ({ port }) =>
        Layer.build(Client.layer(listened, `weft://127.0.0.1:${port}`))
      )
    const reader = yield* connect(FarStore.remote(store, { there: Effect.sleep(10) }))
    const writer = yield* connect(store)
    for (const { stream, write } of sourcesOf(Collections.remote(listened))) {
      const source = { stream, write: (n: number) => Effect.provide(write(n), writer) }
      yield* Effect.provide(Effect.andThen(checkListening(source), checkMerged(source)), reader)
    }
  }).pipe(run))
