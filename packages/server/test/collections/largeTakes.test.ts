/** A server stores taken items with the outcome of the call, which can make its commit too large. */
import { Effect, Schema } from "effect"
import { expect, it } from "vitest"
import { DQueue } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { serveApi } from "../support/clients.ts"
import { run } from "../support/served.ts"

const api = { queue: DQueue.make("queue", { value: Schema.String }) }
const { queue } = Collections.remote(api)
const items = [..."abcdefghijkl"].map((letter) => letter.repeat(4000))

it.each([
  { name: "pollUpTo", take: queue.pollUpTo(1000) },
  { name: "takeBetween", take: queue.takeBetween(1, 1000) }
])("$name returns fewer items if all are too large, and takeN takes none", ({ take }) =>
  run(
    Effect.gen(function* () {
      const { port } = yield* serveApi(api, MemoryBackend.make({ limits: { requestBytes: 40_000 } }))
      yield* Effect.gen(function* () {
        for (const item of items) yield* queue.offer(item)
        expect((yield* Effect.flip(queue.takeN(8))).reason._tag).toBe("LimitExceeded")
        const taken: Array<string> = []
        while (!(yield* queue.isEmpty)) taken.push(...(yield* take))
        expect(taken).toEqual(items)
      }).pipe(Effect.provide(Client.layer(api, `weft://127.0.0.1:${port}`)))
    })
  )
)
