/**
 * The calls of a busy client's function run once, even on one key (`PipelinedCall.ts`, `Pipelines.ts`). For that, the
 * first call of a burst writes the entry of its pipeline. No other first call pays for that write.
 */
import { Array, Effect, Option, Schema } from "effect"
import { expect, it } from "vitest"
import { DMap } from "@weft/domain"
import { callMaps } from "@weft/domain/core/SystemKeys"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { withApi } from "../support/simulatedApi.ts"

const totals = DMap.make("totals", { key: Schema.Int, value: Schema.Int })

const counts = { runs: 0, entryWrites: 0 }

const increment = Effect.fnUntraced(function* () {
  counts.runs++
  yield* totals.set(0, Option.getOrElse(yield* totals.get(0), () => 0) + 1)
})

const api = {
  totals,
  add: ServerFunction.make("add", { payload: {}, run: increment }),
  other: ServerFunction.make("other", { payload: {}, run: increment })
}
const remote = Collections.remote(api)
const [add, other] = [remote.add({}), remote.other({})]

type Calls = Effect.Effect<unknown, unknown, Collections.Remote>

const concurrently = (call: Calls, count: number): Calls => Effect.replicateEffect(call, count, { concurrency: 64 })

const inTurn = (...calls: ReadonlyArray<Calls>): Calls => Effect.all(calls)

/** Returns the counts of `measured`. The store reads immediately, and takes time to commit, as a file does. */
const countsOf = (before: Calls, measured: Calls, taskMillis?: number, batches = "none") =>
  withApi(
    api,
    function* ({ connect, serve }) {
      yield* serve("server", undefined, (store) => ({
        ...store,
        sync: undefined,
        capabilities: { ...store.capabilities, reach: "host" },
        commit: (requests) => {
          const isEntry = (write: object) => "key" in write && String(write.key).includes(callMaps.pipelines)
          counts.entryWrites += requests.filter(({ writes }) => writes.some(isEntry)).length
          return Effect.delay(store.commit(requests), 0.2)
        }
      }))
      const { use } = yield* connect("server")
      yield* use(before)
      counts.runs = counts.entryWrites = 0
      yield* use(measured)
      return { ...counts }
    },
    { taskMillis, state: (heard) => heard && { ...heard, batches } }
  )

const burst = concurrently(add, 64)

it("bursts of calls on one key run once", async () => {
  expect((await countsOf(burst, inTurn(burst, burst, burst))).runs).toBe(3 * 64)
})

it("bursts of calls on one key run once in groups, too", async () => {
  expect((await countsOf(inTurn(burst, burst), inTurn(burst, burst), undefined, "all")).runs).toBe(2 * 64)
})

it("a lone call of another function between two bursts makes no call run again", async () => {
  expect((await countsOf(burst, inTurn(other, burst))).runs).toBe(1 + 64)
})

it("a steady load on one key runs once, except for its first calls", async () => {
  expect((await countsOf(add, concurrently(add, 640))).runs).toBeLessThan(640 + 64)
})

// New calls then arrive while the first ones still wait. If each woke in a task of its own, more would run twice.
it("a steady load on one key runs once on a busy processor, too", async () => {
  expect((await countsOf(add, concurrently(add, 640), 0.2)).runs).toBeLessThan(640 + 32)
})

it("a lone caller writes no entry", async () => {
  expect((await countsOf(Effect.void, inTurn(add, add, add))).entryWrites).toBe(0)
})

it("after a burst, only the next call of that function writes the entry", async () => {
  expect((await countsOf(burst, inTurn(other, add, add, add))).entryWrites).toBe(1)
})

it("a plain write writes no entry after a burst of plain writes", async () => {
  const writes = Effect.all(
    Array.makeBy(3, (key) => remote.totals.set(key, 1)),
    { concurrency: 3 }
  )
  expect((await countsOf(writes, remote.totals.set(0, 2))).entryWrites).toBe(0)
})
