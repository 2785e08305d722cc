/**
 * An entry whose time to live is renewed in time never appears expired, even to a slow reader whose snapshot is from
 * before the renewal. In simulated time.
 */
import { Array, Effect, Option, Schema, type Scope } from "effect"
import { describe, expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DMap, DSet, type Store, Tx } from "../../../src/index.ts"
import { openProcess } from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"
import { farStore } from "../../stm/verify/support/farStore.ts"

const types = { key: Schema.Int, value: Schema.Int }
const leases = DMap.indexed("leases", { ...types, indexes: { value: { key: Schema.Int, of: (n: number) => [n] } } })
const members = DSet.make("members", { value: Schema.Int })
const others = DMap.make("others", types)

const renew = (timeToLive: number) =>
  Tx.transact(Effect.andThen(leases.set(1, 7, { timeToLive }), members.add(1, { timeToLive })))

const simulate = <A>(program: () => Generator<Effect.Effect<any, unknown, Scope.Scope>, A>) =>
  new Sim().run(Effect.scoped(Effect.gen(program)))

const hasOne = Effect.map((all: ReadonlyArray<unknown>) => all.length === 1)

describe.each<readonly [string, Effect.Effect<boolean, unknown, Store>]>([
  ["get", Effect.map(leases.get(1), Option.isSome)],
  ["has", members.has(1)],
  ["size", Effect.map(leases.size, (size) => size === 1)],
  ["entries", hasOne(leases.entries())],
  ["an index", hasOne(leases.by.value.entries())],
  ["a body that fails", Effect.flip(Tx.transact(Effect.flip(members.has(1)))).pipe(Effect.map((has) => has === true))]
])("%s", (_, isThere) => {
  it.each(Array.cartesian([false, true], [0, 1, 2]))(
    "finds an entry renewed during a slow read (cache: %s, delayed response: %i)",
    (hasCache, late) =>
      simulate(function* () {
        const open = farStore()
        const delays: Array<number> = []
        const [reader, holder] = [yield* open({ hasCache, millis: () => delays.shift() ?? 1 }), yield* open()]
        yield* holder.run(renew(9000))
        yield* reader.run(isThere)
        yield* holder.run(renew(500))
        delays.push(...Array.replicate(1, 2 * late + 1), 800)
        yield* Effect.forkChild(Effect.delay(holder.run(renew(9000)), 50))
        expect(yield* reader.run(isThere)).toBe(true)
      })
  )

  it.each(["in memory", "on a network"])("sees a renewed entry in a slow transaction %s", (where) =>
    simulate(function* () {
      const server = MemoryBackend.make()
      const open = where === "in memory" ? openProcess(server) : farStore(server)()
      const [reader, holder] = [yield* open, yield* open]
      yield* holder.run(renew(500))
      yield* reader.run(Effect.andThen(isThere, others.set(0, 0)))
      // A store in memory keeps the snapshot of a transaction that has read much, and then meets a commit.
      const steps = [others.getMany(Array.range(1, 20)), Effect.sleep(20), others.get(21), Effect.sleep(800)]
      yield* Effect.forkChild(Effect.delay(holder.run(others.set(0, 1)), 10))
      yield* Effect.forkChild(Effect.delay(holder.run(renew(9000)), 100))
      expect(yield* reader.run(Tx.transact(Effect.andThen(Effect.all(steps), isThere)))).toBe(true)
    })
  )
})

it("an entry that has expired before the read costs no further call", () =>
  simulate(function* () {
    const open = farStore()
    const reader = yield* open({ hasCache: true })
    yield* reader.run(Effect.andThen(others.set(0, 0), others.get(0)))
    yield* Effect.scoped(Effect.flatMap(open(), ({ run }) => run(others.set(1, 1, { timeToLive: 200 }))))
    yield* Effect.sleep(300)
    const { calls } = reader.counts
    expect(yield* reader.run(others.get(1))).toEqual(Option.none())
    expect(reader.counts.calls - calls).toBe(1)
  }))

it.each(["in memory", "on a network"])(
  "a slow reader runs at most twice while entries expire all the time, %s",
  (where) =>
    simulate(function* () {
      const server = MemoryBackend.make()
      const open = where === "in memory" ? openProcess(server) : farStore(server)()
      const [reader, holder] = [yield* open, yield* open]
      yield* reader.run(Effect.andThen(others.set(0, 0), members.has(0)))
      let next = 0
      const add = Effect.suspend(() => members.add(next++, { timeToLive: 30 }))
      yield* Effect.forkChild(holder.run(Effect.forever(Effect.delay(add, 2))))
      yield* Effect.sleep(100)
      const steps = [others.getMany(Array.range(1, 20)), Effect.sleep(20), others.get(21), Effect.sleep(20)]
      let runs = 0
      const counted = Effect.sync(() => runs++)
      yield* reader.run(Tx.transact(Effect.all([counted, ...steps, members.size])))
      expect(runs).toBe(2)
    })
)

it("if a slow transaction writes an entry only in its retry, the time to live starts at that retry", () =>
  simulate(function* () {
    const open = farStore()
    const [writer, holder] = [yield* open(), yield* open()]
    yield* writer.run(others.set(0, 0))
    yield* holder.run(others.set(1, 1, { timeToLive: 500 }))
    yield* Effect.forkChild(Effect.delay(holder.run(others.set(1, 1, { timeToLive: 9000 })), 100))
    const touch = Effect.when(others.set(1, 2, { timeToLive: 500 }), others.has(1))
    yield* writer.run(Tx.transact(Effect.all([others.get(0), Effect.sleep(800), touch])))
    expect(yield* writer.run(others.get(1))).toEqual(Option.some(2))
  }))
