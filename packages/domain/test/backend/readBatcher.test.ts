/** When the batcher of remote stores sends its calls, in simulated time. */
import * as Effect from "effect/Effect"
import { expect, it } from "vitest"
import * as ReadBatcher from "../../src/backend/ReadBatcher.ts"
import { ReadCache } from "../../src/backend/ReadCache.ts"
import { Sim } from "../../testing/Sim.ts"

/** Reads the keys a, b and c, 2 ms apart. Returns the time and the keys of each call. */
const callsIfFirstTakes = async (firstMillis: number): Promise<ReadonlyArray<string>> => {
  const sim = new Sim()
  const calls: Array<string> = []
  const program = Effect.gen(function* () {
    const read = yield* ReadBatcher.make({
      cache: new ReadCache(),
      maxCalls: 2,
      shareMillis: 50,
      send: ({ keys }) => {
        calls.push(`${Math.round(sim.elapsedMillis)} ms: ${keys.join("")}`)
        const reply = { version: 1, cells: [], ranges: [] }
        return Effect.delay(Effect.succeed(reply), keys.includes("a") ? firstMillis : 1)
      }
    })
    const readLater = (key: string, i: number) => Effect.delay(read({ keys: [key], ranges: [] }), 2 * i)
    yield* Effect.forEach(["a", "b", "c"], readLater, { concurrency: "unbounded" })
  })
  await sim.run(Effect.scoped(program))
  return calls
}

it("reads wait for the call in flight, and share the next one", async () => {
  expect(await callsIfFirstTakes(10)).toEqual(["0 ms: a", "10 ms: bc"])
})

it("they pass a slow call after shareMillis", async () => {
  expect(await callsIfFirstTakes(10_000)).toEqual(["0 ms: a", "52 ms: bc"])
})
