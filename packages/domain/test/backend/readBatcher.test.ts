/**
 * `ReadBatcher` combines the reads of a remote store into calls. These tests check when it sends them, in simulated
 * time.
 */
import * as Effect from "effect/Effect"
import { expect, it } from "vitest"
import * as ReadBatcher from "../../src/backend/ReadBatcher.ts"
import { ReadCache } from "../../src/backend/ReadCache.ts"
import type { ReadRequest } from "../../src/core/commits/Commit.ts"
import { fromCounter } from "../../src/core/values/Value.ts"
import { Sim } from "../../testing/Sim.ts"

const concurrently = { concurrency: "unbounded" } as const

/**
 * Starts the groups 2 ms apart. Each letter of a group is a key, and these are read concurrently. Returns the time and
 * the keys of each call.
 */
const callsIfFirstTakes = async (firstMillis: number, ...groups: Array<string>): Promise<ReadonlyArray<string>> => {
  const sim = new Sim()
  const calls: Array<string> = []
  const program = Effect.gen(function* () {
    const read = yield* ReadBatcher.make({
      cache: new ReadCache(),
      maxCalls: 3,
      send: ({ keys }) => {
        calls.push(`${Math.round(sim.elapsedMillis)} ms: ${keys.join("")}`)
        const reply = { version: 1, cells: [], ranges: [] }
        return Effect.delay(Effect.succeed(reply), keys.includes("a") ? firstMillis : 20)
      }
    })
    const readAll = (keys: string) => Effect.forEach(keys, (key) => read({ keys: [key], ranges: [] }), concurrently)
    yield* Effect.forEach(groups, (keys, i) => Effect.delay(readAll(keys), 2 * i), concurrently)
  })
  await sim.run(Effect.scoped(program))
  return calls
}

it("a few reads are sent immediately, up to maxCalls", async () => {
  expect(await callsIfFirstTakes(10, "a", "b", "c", "d", "e")).toEqual(["0 ms: a", "2 ms: b", "4 ms: c", "10 ms: de"])
})

it("while many reads are in flight, further ones wait and share the next call", async () => {
  expect(await callsIfFirstTakes(10, "abc", "d", "e")).toEqual(["0 ms: abc", "10 ms: de"])
})

it("waiting reads are sent as soon as they are as many as those in flight", async () => {
  expect(await callsIfFirstTakes(10, "abc", "d", "ef")).toEqual(["0 ms: abc", "4 ms: def"])
})

it("waiting reads are sent after 50 ms, even if a slow call is still in flight", async () => {
  expect(await callsIfFirstTakes(10_000, "abc", "d", "e")).toEqual(["0 ms: abc", "52 ms: de"])
})

it("a call deduplicates keys and ranges, and each read gets its own results", async () => {
  const cellOf = (key: string) => ({ version: 1, value: fromCounter(key.charCodeAt(0)) })
  const replyTo = ({ keys, ranges }: ReadRequest) => ({
    version: 1,
    cells: keys.map(cellOf),
    ranges: ranges.map((range) => [{ key: JSON.stringify(range), cell: cellOf(range.start) }])
  })
  const all = { start: "a", end: "z" }
  const others = [
    { ...all, limit: 1 },
    { ...all, reverse: true },
    { start: "", end: "az" }
  ]
  const requests = [
    { keys: ["a", "b", "a"], ranges: [all] },
    { keys: [], ranges: [...others, { ...all }] },
    { keys: ["c", "b"], ranges: [others[0]!] }
  ]
  const calls: Array<ReadRequest> = []
  const program = Effect.gen(function* () {
    const send = (request: ReadRequest) => Effect.succeed(replyTo(calls[calls.push(request) - 1]!))
    const read = yield* ReadBatcher.make({ cache: new ReadCache(), maxCalls: 1, send })
    return yield* Effect.forEach(requests, read, concurrently)
  })
  expect(await Effect.runPromise(Effect.scoped(program))).toEqual(requests.map(replyTo))
  expect(calls).toEqual([{ keys: ["a", "b", "c"], ranges: [all, ...others] }])
})
