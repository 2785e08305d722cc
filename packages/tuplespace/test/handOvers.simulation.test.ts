/**
 * Waiting processes pass one tuple around: each takes it, and adds it again. Tests the cost of such a hand-over, and
 * that a stuck taker blocks at most one tuple. The store and its change feed are 1 ms away, in simulated time.
 */
import { Clock, Effect, Fiber, Latch, Schema, type Scope, Stream } from "effect"
import { expect, it } from "vitest"
import type { Backend } from "@weft/domain/Backend"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { Operation } from "@weft/domain/unstable"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Store } from "@weft/domain/Store"
import * as FarStore from "@weft/domain/test/FarStore"
import * as Sim from "@weft/domain/testing/Sim"
import { orphanMillis } from "../src/internal/SpaceWatcher.ts"
import { maskPrefix, takesPrefix } from "../src/internal/SpaceKeys.ts"
import { ticketContent, toValue } from "../src/internal/TakerTickets.ts"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { any } from "../src/TupleSpace.ts"
import { makeCells } from "./support/tupleModel/state.ts"

/** Must have the name that `makeCells` uses. */
const space = StoreTupleSpace.make("s", { tuple: Schema.Tuple([Schema.String, Schema.Number]) })
const take = space.take(["token", any])

const makeCluster = () => {
  const server = MemoryBackend.make()
  const counts = { reads: 0, commits: 0, conflicts: 0 }
  // Heartbeats and reports are not part of a hand-over.
  const isOfSpace = (key: string) => key.startsWith(makeCells().keys.tuples.slice(0, -1))
  const counting: Backend["Service"] = {
    ...server,
    read: (request) => {
      if ([...request.keys, ...request.ranges.map(({ start }) => start)].some(isOfSpace)) counts.reads++
      return server.read(request)
    },
    commit: (requests) =>
      Effect.tap(server.commit(requests), (replies) =>
        Effect.sync(() =>
          requests.forEach(({ reads, ranges }, i) => {
            if (![...reads.map(({ key }) => key), ...ranges.map(({ start }) => start)].some(isOfSpace)) return
            counts[replies[i]!._tag === "Conflict" ? "conflicts" : "commits"]++
          })
        )
      )
  }
  /** Starts a process. It is paused while `gate` is closed. */
  const start = (gate = Latch.makeUnsafe(true)) => {
    const way = Effect.andThen(Effect.sleep(1), gate.await)
    return FarStore.openProcess({
      ...FarStore.remote(counting, { there: way, back: way }),
      changes: (request) => Stream.tap(server.changes(request), () => way)
    })
  }
  return { counts, start }
}

const simulate = <A, E>(test: Effect.Effect<A, E, Scope.Scope>) => Sim.make({ seed: 1 }).run(Effect.scoped(test))

const handOvers = 8

const costWith = (processes: number) =>
  simulate(
    Effect.gen(function* () {
      const { counts, start } = makeCluster()
      const holders: Array<number> = []
      const { run } = yield* start()
      for (let i = 0; i < processes; i++) {
        const hold = Effect.flatMap(take, (tuple) => {
          holders.push(i)
          return Effect.delay(space.out(tuple), 20)
        })
        yield* Effect.forkScoped((yield* start()).run(Effect.forever(hold)))
        yield* Effect.sleep(25)
      }
      const untilHeld = (count: number) => Effect.repeat(Effect.sleep(1), { until: () => holders.length >= count })
      yield* Effect.andThen(run(space.out(["token", 0])), untilHeld(2))
      const before = { ...counts }
      yield* untilHeld(2 + handOvers)
      expect(holders).toEqual(holders.map((_, i) => i % processes))
      const each = (name: keyof typeof counts) => (counts[name] - before[name]) / handOvers
      return { reads: each("reads"), commits: each("commits"), conflicts: each("conflicts") }
    })
  )

it.each([2, 8, 64])(
  "a hand-over costs the same with %i processes, which get the tuple one after the other",
  async (processes) => {
    const { commits, conflicts, reads } = await costWith(processes)
    // The `out`, the ticket and the take. This store has no read cache, which would save some of the reads.
    expect([commits, conflicts]).toEqual([3, 0])
    expect(reads).toBeLessThanOrEqual(8)
  }
)

it("a paused taker holds back one tuple until its lease ends, and takes again afterwards", () =>
  simulate(
    Effect.gen(function* () {
      const { start } = makeCluster()
      const gate = Latch.makeUnsafe(true)
      const [paused, other] = [yield* start(gate), yield* start()]
      const late = yield* Effect.forkScoped(paused.run(take))
      yield* Effect.andThen(Effect.sleep(100), gate.close)
      const since = yield* Clock.currentTimeMillis
      for (const n of [1, 2, 3]) {
        const taker = yield* Effect.forkScoped(other.run(take))
        yield* Effect.delay(other.run(Effect.forEach(n === 1 ? [0, 1] : [n], (i) => space.out(["token", i]))), 50)
        expect(yield* Fiber.join(taker)).toEqual(["token", n])
      }
      expect((yield* Clock.currentTimeMillis) - since).toBeLessThan(500)
      expect(yield* other.run(take)).toEqual(["token", 0])
      expect((yield* Clock.currentTimeMillis) - since).toBeLessThan(15_000)
      yield* Effect.andThen(gate.open, other.run(space.out(["token", 4])))
      expect(yield* Fiber.join(late)).toEqual(["token", 4])
    })
  ))

it("an orphaned ticket, without a cleanup action, holds back a tuple only briefly", () =>
  simulate(
    Effect.gen(function* () {
      const { run } = yield* makeCluster().start()
      const cells = makeCells()
      const write = (label: string, step: Parameters<typeof Operation.make>[2]) =>
        run(Operation.make(Store, label, step))
      yield* run(space.count([any, any]))
      yield* write("ticket", (tx) =>
        cells.appendTicket(tx, cells.keys.tickets + maskPrefix(2, 0), ticketContent("lost", "n", [any, any]))
      )
      yield* write("salvage", (tx) => tx.deleteRange(takesPrefix("lost"), prefixEnd(takesPrefix("lost"))))
      const taker = yield* Effect.forkScoped(run(take))
      yield* Effect.delay(run(space.out(["token", 1])), 100)
      expect(yield* Effect.timeout(Fiber.join(taker), 2 * orphanMillis)).toEqual(["token", 1])
      expect(yield* run(space.interests)).toEqual([])
    })
  ))

it("a forged ticket with the stamp of a take in another space holds back a tuple only briefly", () =>
  simulate(
    Effect.gen(function* () {
      const { run } = yield* makeCluster().start()
      const cells = makeCells()
      yield* run(space.count([any, any]))
      const forge = Operation.make(Store, "forge", (tx) => {
        const content = ticketContent("victim", "n", [any, any])
        const index = cells.appendTicket(tx, "another space", content)
        tx.append(cells.keys.tickets + maskPrefix(2, 0), index, "", toValue(content))
      })
      yield* run(forge)
      const taker = yield* Effect.forkScoped(run(take))
      yield* Effect.delay(run(space.out(["token", 1])), 100)
      expect(yield* Effect.timeout(Fiber.join(taker), 2 * orphanMillis)).toEqual(["token", 1])
      expect(yield* run(space.interests)).toEqual([])
    })
  ))
