/**
 * A server function that only reads runs on a snapshot, and does not conflict with writers, although the server stores
 * the outcome of its call.
 */
import { Array, Effect, Fiber, Latch, Layer, Option, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DMap, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as FarStore from "@weft/domain/test/FarStore"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { world } from "../live/world.ts"
import { run } from "../support/served.ts"

const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })
const sumOf = (from: number) => Effect.map(accounts.values({ from, limit: 20 }), (all) => all.reduce((a, b) => a + b))
const transfer = Tx.transact(Effect.all([accounts.update(0, (n) => n - 1), accounts.update(39, (n) => n + 1)]))

const views = { "in memory": (store: Backend["Service"]) => store, "far away": FarStore.remote }

describe.for(Object.entries(views))("%s", ([, view]) => {
  /**
   * Serves `report`, which sums the accounts in two reads. `between` runs between these reads, and gets an effect that
   * commits a conflicting transfer. With `deposits`, `report` only waits for `gate`, and writes.
   */
  const bank = Effect.fnUntraced(function* (between: (overtake: Effect.Effect<void>) => Effect.Effect<unknown>) {
    const counts = { runs: 0, hooks: 0 }
    const gate = Latch.makeUnsafe()
    let write: Effect.Effect<void> = Effect.void
    const middle = Effect.suspend(() => Tx.outside(between(write)))
    const report = ServerFunction.make("report", {
      payload: { saves: Schema.Boolean, deposits: Schema.optionalKey(Schema.Boolean) },
      success: Schema.Int,
      run: Effect.fnUntraced(function* ({ deposits, saves }) {
        if (deposits === true) return yield* Effect.as(Effect.andThen(gate.await, accounts.set(1, 5)), 0)
        counts.runs++
        yield* Tx.onCommit(Effect.sync(() => counts.hooks++))
        const [first, , second] = yield* Effect.all([sumOf(0), middle, sumOf(20)])
        if (saves) yield* accounts.set(100, first)
        return first + second
      })
    })
    const open = Layer.succeed(Backend, MemoryBackend.make())
    const { client, local } = yield* world({ report }, { open, viewOf: (store) => view(store) })
    write = Effect.orDie(Effect.asVoid(local(transfer)))
    yield* local(accounts.setMany(Array.makeBy(40, (key) => [key, 0])))
    return { counts, gate, local, remote: Collections.remote({ report }), use: (yield* client()).use }
  })

  it("a read-only function completes although a writer commits during each run, and runs onCommit once", () =>
    run(
      Effect.gen(function* () {
        const { counts, remote, use } = yield* bank((write) => write)
        for (const options of [undefined, { idempotencyKey: "monday" }, undefined]) {
          counts.runs = counts.hooks = 0
          expect(yield* use(remote.report({ saves: false }, options))).toBe(0)
          expect([counts.runs <= 2, counts.hooks]).toEqual([true, 1])
        }
      })
    ))

  it("concurrent read-only calls of one client all complete, with few reruns", () =>
    run(
      Effect.gen(function* () {
        const { counts, remote, use } = yield* bank((write) => write)
        const sums = yield* Effect.replicateEffect(use(remote.report({ saves: false })), 5, { concurrency: 5 })
        expect([sums, counts.hooks]).toEqual([[0, 0, 0, 0, 0], 5])
        expect(counts.runs).toBeLessThanOrEqual(25)
      })
    ))

  it("a function that also writes runs again after a conflicting commit", () =>
    run(
      Effect.gen(function* () {
        let writes = 0
        const { local, remote, use } = yield* bank((write) => (writes++ === 0 ? write : Effect.void))
        yield* use(remote.report({ saves: true }))
        expect(yield* local(accounts.get(100))).toEqual(Option.some(-1))
      })
    ))

  it("a reading function sees the write of an earlier call of its client that ends while it runs", () =>
    run(
      Effect.gen(function* () {
        const hasRead = Latch.makeUnsafe()
        let deposited: Effect.Effect<unknown> = Effect.void
        const { gate, remote, use } = yield* bank(() => Effect.andThen(hasRead.open, deposited))
        const first = yield* Effect.forkChild(use(remote.report({ saves: false, deposits: true })), {
          startImmediately: true
        })
        deposited = Fiber.await(first)
        const second = yield* Effect.forkChild(use(remote.report({ saves: false })))
        yield* Effect.andThen(hasRead.await, gate.open)
        expect(yield* Fiber.join(second)).toBe(5)
      })
    ))
})
