/** Checks that Weft avoids bugs known from other transactional systems, such as lost updates and endless retries. */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import { describe, expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { fromCounter } from "../../../src/core/values/Value.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as FaultyBackend from "../../../testing/FaultyBackend.ts"
import * as Cells from "../../../testing/internal/Cells.ts"
import * as Sim from "../../../testing/Sim.ts"
import * as Setups from "./support/storeSetups.ts"

const increment = (name: string): Effect.Effect<number, StoreError, Store> =>
  Tx.transact(
    Effect.gen(function* () {
      const value = ((yield* Cells.get(name)) ?? 0) as number
      yield* Effect.yieldNow
      yield* Cells.set(name, value + 1)
      return (yield* Tx.attempt).number
    })
  )

const times = (count: number) => Array.from({ length: count }, (_, i) => i)

/** Runs a program over `count` engines on one backend in memory. */
const withEngines = <A, E>(
  setup: Setups.StoreSetup,
  count: number,
  program: (on: ReadonlyArray<<B, F>(self: Effect.Effect<B, F, Store>) => Effect.Effect<B, F>>) => Effect.Effect<A, E>,
  seed = 1
): Promise<{ readonly value: A; readonly elapsedMillis: number }> => {
  const sim = Sim.make({ seed })
  const all = Effect.scoped(
    Effect.gen(function* () {
      const shared = MemoryBackend.make()
      const stores = yield* Setups.open(times(count).map((i) => setup.store(shared, seed + i)))
      return yield* program(stores.map((store) => (self) => Effect.provideContext(self, store)))
    })
  )
  return sim.run(all).then((value) => ({ value, elapsedMillis: sim.elapsedMillis }))
}

for (const setup of [Setups.inProcess, Setups.byBatches, Setups.delayed]) {
  describe(`mistakes of earlier systems, ${setup.name}`, () => {
    it("100 concurrent increments through one handle add up to 100", async () => {
      for (const seed of [1, 2, 3, 4, 5, 6, 7]) {
        const { value } = await withEngines(
          setup,
          1,
          ([on]) =>
            Effect.andThen(
              Effect.all(
                times(100).map(() => on!(increment("n"))),
                { concurrency: "unbounded" }
              ),
              on!(Cells.get("n"))
            ),
          seed
        )
        expect(value).toBe(100)
      }
    })

    it("after many conflicts, a transaction sees the winner's version immediately, without polling", async () => {
      const { elapsedMillis, value } = await withEngines(setup, 4, (on) =>
        Effect.andThen(
          Effect.all(
            times(80).map((i) => on[i % 4]!(increment("n"))),
            { concurrency: "unbounded" }
          ),
          on[0]!(Cells.get("n"))
        )
      )
      expect(value).toBe(80)
      // Eighty serial commits with some foreign conflicts would take longer than this if retries polled.
      expect(elapsedMillis).toBeLessThan(4_000)
    })

    it("transactions on different keys do not conflict", async () => {
      const { value } = await withEngines(setup, 2, (on) =>
        Effect.all(
          times(60).map((i) => on[i % 2]!(Effect.repeat(increment(`own ${i}`), { times: 4 }))),
          {
            concurrency: "unbounded"
          }
        )
      )
      expect(value).toEqual(times(60).map(() => 1))
    })

    it("a body that throws and an invalid addition affect only their callers", async () => {
      const { value } = await withEngines(setup, 1, ([on]) =>
        Effect.gen(function* () {
          yield* on!(Cells.set("text", "no counter"))
          const odd: ReadonlyArray<Effect.Effect<unknown, StoreError, Store>> = [
            Tx.transact(
              Effect.andThen(
                increment("n"),
                Effect.sync(() => {
                  throw new Error("a bug of the caller")
                })
              )
            ),
            Cells.add("text", 1),
            Tx.transact(Effect.andThen(Cells.add("n2", 1), Cells.add("text", 1)))
          ]
          const good = times(30).map(() => increment("n"))
          const exits = yield* Effect.all(
            [...odd, ...good].map((effect) => Effect.exit(on!(effect))),
            { concurrency: "unbounded" }
          )
          const failed = exits.flatMap((exit, i) => (Exit.isFailure(exit) ? [i] : []))
          return {
            failed,
            n: yield* on!(Cells.get("n")),
            n2: yield* on!(Cells.counter("n2")),
            text: yield* on!(Cells.get("text"))
          }
        })
      )
      expect(value).toEqual({ failed: [0, 1, 2], n: 30, n2: 0, text: "no counter" })
    })
  })
}

describe("mistakes of earlier systems with failing stores", () => {
  const people = DMap.make("people", { key: Schema.String, value: Schema.Struct({ age: Schema.Int }) })

  it("a value that does not encode is InvalidInput, not a conflict, and nothing is written", async () => {
    const program = Effect.gen(function* () {
      let bodies = 0
      const bad = Tx.transact(
        Effect.suspend(() => {
          bodies++
          return Effect.andThen(people.set("ada", { age: 36 }), people.set("bob", { age: 1.5 }))
        })
      )
      const error = yield* Effect.flip(bad)
      return { bodies, reason: error.reason._tag, ada: yield* people.has("ada") }
    })
    const value = await Sim.make().run(Effect.provide(program, Store.layer(MemoryBackend.layer())))
    expect(value).toEqual({ bodies: 1, reason: "InvalidInput", ada: false })
  })

  it("a store that is down is Unavailable, not a conflict", async () => {
    const faults = FaultyBackend.make({ seed: 1, rates: { refuse: 1 } })
    faults.heal()
    const program = Effect.andThen(
      Effect.sync(() => faults.resume()),
      Effect.flip(Tx.transact(Effect.andThen(Cells.get("a"), Cells.set("a", 1))))
    )
    const error = await Sim.make().run(Effect.provide(program, Store.layer(faults.layer(MemoryBackend.layer()))))
    expect(error.reason._tag).toBe("Unavailable")
  })

  it("a commit whose reply was lost takes effect once, and its caller gets the result", async () => {
    for (const fault of ["dropReply", "dropRequest", "lateRequest", "duplicateRequest"] as const) {
      const faults = FaultyBackend.make({ seed: 1, script: [{ call: "commit", nth: 1, fault }] })
      const shared = MemoryBackend.make()
      const memory = Layer.succeed(Backend, shared)
      const program = Effect.gen(function* () {
        yield* Tx.transact(Effect.andThen(Cells.add("n", 1), Cells.append("log", "once")))
        yield* Effect.sleep("1 minute")
        return [yield* Cells.counter("n"), yield* Cells.log("log")]
      })
      const value = await Sim.make().run(Effect.provide(program, Store.layer(faults.layer(memory))))
      expect(value, fault).toEqual([1, ["once"]])
      expect(faults.counts[fault]).toBe(1)
    }
  })

  it("the writes of a failed transaction never become visible", async () => {
    const faults = FaultyBackend.make({ seed: 5, rates: FaultyBackend.badNetwork })
    const shared = MemoryBackend.make()
    faults.heal()
    const program = Effect.gen(function* () {
      faults.resume()
      const failed: Array<number> = []
      const one = (i: number) =>
        Effect.gen(function* () {
          const body = Effect.gen(function* () {
            yield* Cells.get(`cell ${i - 1}`)
            yield* Cells.set(`cell ${i}`, i)
            if (i % 2 === 0) return yield* Effect.fail("given up" as const)
          })
          const exit = yield* Effect.exit(Tx.transact(body))
          if (Exit.isSuccess(exit)) return
          const unknown = JSON.stringify(exit.cause).includes("CommitUnknown")
          if (!unknown) failed.push(i)
        })
      const clients = times(8).map((c) => Effect.forEach(times(10), (n) => one(c * 10 + n), { discard: true }))
      yield* Effect.all(clients, { concurrency: "unbounded" })
      yield* Effect.sleep("1 minute")
      faults.heal()
      const visible = yield* Effect.filter(failed, (i) =>
        Effect.map(Cells.get(`cell ${i}`), (json) => json !== undefined)
      )
      return { failed: failed.length, visible }
    })
    const layer = Store.layer(faults.layer(Layer.succeed(Backend, shared)))
    const { failed, visible } = await Sim.make({ seed: 5 }).run(Effect.provide(program, layer))
    expect(visible).toEqual([])
    expect(failed).toBeGreaterThanOrEqual(20)
    expect(faults.total).toBeGreaterThan(0)
  })

  it("a counter is encoded differently from the text cell that the invalid addition targets", () => {
    expect(fromCounter(1).bytes).not.toEqual(Cells.encode("no counter").bytes)
  })
})
