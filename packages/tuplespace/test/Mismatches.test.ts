/** A search with a pattern skips the tuples that earlier searches have tested, and still finds the oldest match. */
import { Effect, Exit, Fiber, Option, Schema, Scope } from "effect"
import { describe, expect, it } from "vitest"
import { Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as FarStore from "@weft/domain/test/FarStore"
import { Prng } from "@weft/domain/testing/Prng"
import { Sim } from "@weft/domain/testing/Sim"
import { LocalTupleSpace, StoreTupleSpace } from "../src/index.ts"
import { any, is, where } from "../src/TupleSpace.ts"

type Service = Backend["Service"]
type Step<A = unknown> = Effect.Effect<A, unknown, any>

/** It runs no code of the user, so all searches skip its mismatches. */
const even = ["n", is(Schema.Literals(Array.from({ length: 1000 }, (_, i) => 2 * i)))] as const
const odds = (count: number, first = 1) => Array.from({ length: count }, (_, i) => first + 2 * i)

/** `here` and `there` run effects in two processes. */
const setUp = Effect.fnUntraced(function* (
  connect: ((server: Service) => Service) | undefined,
  redeliverAfter: number
) {
  const counts = { tests: 0 }
  const wanted = new Set<number>()
  const isEven = (n: number) => {
    counts.tests++
    return n % 2 === 0
  }
  const definition = {
    tuple: Schema.Tuple([Schema.Literal("n"), Schema.Int]),
    predicates: { isEven, isWanted: (n: number) => n % 2 === 0 || wanted.has(n) },
    redeliverAfter
  }
  const space = connect === undefined ? LocalTupleSpace.make("s", definition) : StoreTupleSpace.make("s", definition)
  const server = MemoryBackend.make()
  const open = Effect.map(
    Effect.suspend(() => FarStore.openProcess(connect?.(server) ?? server)),
    ({ run }) => run
  )
  const [here, there] = [yield* open, yield* open]
  // Builds the indexes now. A search without its index remembers other entries than the later ones.
  yield* here(Effect.all([space.readIfPresent(even), space.readIfPresent(["n", 0])]))
  yield* Effect.sleep(1000)
  const put = (numbers: ReadonlyArray<number>) =>
    there(Effect.forEach(numbers, (n) => space.out(["n", n]), { concurrency: numbers.length > 200 ? 50 : 1 }))
  const next: Step<number | undefined> = Effect.map(
    space.takeIfPresent(even),
    (found) => Option.getOrUndefined(found)?.[1]
  )
  /** Leases a tuple in the other process. The result returns it. */
  const lease = Effect.fnUntraced(function* (n: number) {
    const scope = yield* Scope.make()
    yield* there(Scope.provide(space.takeLeased(["n", n]), scope))
    return Scope.close(scope, Exit.fail("failed"))
  })
  return { counts, here, lease, next, put, space, there, wanted }
})

type Test = (given: Effect.Success<ReturnType<typeof setUp>>) => Effect.fn.Return<void, unknown, any>

const inStores = [
  ["in memory", (server: Service) => server],
  ["with a read cache", FarStore.remote],
  ["without a read cache", FarStore.uncached]
] as const

const runWith = (connect: Parameters<typeof setUp>[0], test: Test, redeliverAfter = 0) => {
  const program = Effect.flatMap(setUp(connect, redeliverAfter), (given) => Effect.gen(() => test(given)))
  return new Sim().run(Effect.scoped(Effect.timeout(program, "1 hour")) as Effect.Effect<void, unknown>)
}

describe.each([["without a store", undefined] as const, ...inStores])("%s", (_, connect) => {
  it("a worker tests each other tuple a few times, and not at each take", () =>
    runWith(connect, function* ({ counts, here, put, space }) {
      yield* put([...odds(500), ...odds(40, 0)])
      const byAge = (yield* here(space.readAll(["n", any]))).map(([, n]) => n).filter((n) => n % 2 === 0)
      const handled: Array<number> = []
      const handle = ([, n]: readonly [string, number]) =>
        Effect.delay(
          Effect.sync(() => handled.push(n)),
          100
        )
      yield* Effect.timeoutOption(here(space.worker(["n", where("isEven")], handle)), "10 seconds")
      expect([handled.length, handled]).toEqual([40, byAge])
      expect(counts.tests).toBeLessThan(8 * 540)
    }))

  it.each(["where", "is"])("a read or take with %s finds an old tuple that has begun to match", (how) =>
    runWith(connect, function* ({ here, put, space, wanted }) {
      const isWanted = Schema.Int.check(Schema.makeFilter((n) => n % 2 === 0 || wanted.has(n)))
      const template = ["n", how === "is" ? is(isWanted) : where("isWanted")] as const
      yield* put(odds(100))
      expect(yield* here(space.takeIfPresent(template))).toEqual(Option.none())
      yield* put([0, 2])
      expect(yield* here(space.take(template))).toEqual(["n", 0])
      wanted.add(7)
      expect(yield* here(space.count(template))).toBe(2)
      expect(yield* here(space.take(template))).toEqual(["n", 7])
    })
  )

  it.each([
    ["before it waits", 3, 3],
    ["although newer ones keep it busy", 90, 30]
  ])("a worker finds an old tuple that has begun to match, %s", (_when, newer, latest) =>
    runWith(connect, function* ({ here, put, space, wanted }) {
      yield* put(odds(320))
      yield* put(odds(newer, 0))
      const handled: Array<number> = []
      const handle = ([, n]: readonly [string, number]) =>
        Effect.delay(
          Effect.sync(() => handled.push(n) === 1 && wanted.add(7)),
          100
        )
      yield* Effect.timeoutOption(here(space.worker(["n", where("isWanted")], handle)), "20 seconds")
      expect(handled.slice(0, latest + 1)).toContain(7)
    })
  )

  it.each([0, 1000])("tuples that return after %d ms are found at their old positions", (backoff) =>
    runWith(
      connect,
      function* ({ here, lease, next, put }) {
        yield* put([0, ...odds(50), 2, 101, ...odds(50, 103), 4, 6, 8])
        const returns = [yield* lease(2), yield* lease(101), yield* lease(0)]
        expect(yield* here(next)).toBe(4)
        yield* Effect.all(returns)
        if (backoff > 0) expect(yield* here(next)).toBe(6)
        yield* Effect.sleep(2 * backoff)
        const rest = yield* here(Effect.replicateEffect(next, 5))
        expect(rest).toEqual(backoff > 0 ? [0, 2, 8, undefined, undefined] : [0, 2, 6, 8, undefined])
      },
      backoff
    )
  )

  it("another template does not skip the same tuples", () =>
    runWith(connect, function* ({ here, next, put, space }) {
      yield* put(odds(50))
      expect(yield* here(next)).toBeUndefined()
      expect(yield* here(space.take(["n", is(Schema.Literals([21, 23]))]))).toEqual(["n", 21])
    }))

  it("random takes, leases and returns get the oldest match", () =>
    runWith(connect, function* ({ here, lease, next, put, space, there }) {
      const prng = new Prng(1)
      const present = new Set<number>()
      const leased: Array<readonly [number, Step]> = []
      for (let step = 0, n = 0; step < 300; step++) {
        const sorted = [...present].toSorted((a, b) => a - b)
        const [choice, some] = [prng.below(6), sorted[prng.below(Math.max(1, sorted.length))]]
        if (choice === 0 || some === undefined) {
          const added = Array.from({ length: 8 }, () => (n += 2) + Number(prng.chance(0.8)))
          for (const each of added) present.add(each)
          yield* put(added)
        } else if (choice === 1) {
          present.delete(some)
          leased.push([some, yield* lease(some)])
        } else if (choice === 2) {
          present.delete(some)
          yield* there(space.take(["n", some]))
        } else if (choice === 3) {
          for (const [each, end] of leased.splice(prng.below(3), 1)) {
            present.add(each)
            yield* end
          }
        } else {
          const oldest = sorted.find((each) => each % 2 === 0)
          expect(yield* here(next)).toBe(oldest)
          present.delete(oldest!)
        }
      }
    }))
})

describe.each(inStores)("a transaction %s", (_, connect) => {
  it("wakes when a skipped position gets its tuple back", () =>
    runWith(connect, function* ({ here, lease, next, put, space }) {
      yield* put([0, ...odds(50)])
      const giveBack = yield* lease(0)
      expect(yield* here(next)).toBeUndefined()
      const waiting = yield* Effect.forkChild(here(Tx.transact(space.take(even))))
      yield* Effect.delay(giveBack, 100)
      expect(yield* Fiber.join(waiting)).toEqual(["n", 0])
    }))

  it("runs again if an older match returns before its commit", () =>
    runWith(connect, function* ({ here, lease, next, put, space }) {
      yield* put([0, ...odds(50), 2, 4])
      const giveBack = yield* lease(0)
      expect(yield* here(next)).toBe(2)
      const slow = Effect.tap(space.take(even), () => Effect.sleep(100))
      const [taken] = yield* Effect.all([here(Tx.transact(slow)), Effect.delay(giveBack, 50)], { concurrency: 2 })
      expect(taken).toEqual(["n", 0])
    }))

  it("that fails leaves the tuples that it has taken to later searches", () =>
    runWith(connect, function* ({ here, next, put, space }) {
      yield* put([0, ...odds(50), 2, ...odds(50, 101), 4])
      const undone = Effect.all([space.take(["n", any]), next, Effect.fail("undone")])
      yield* here(Effect.flip(Tx.transact(undone)))
      yield* here(Effect.flip(Tx.transact(Effect.all([next, next, Effect.fail("undone")]))))
      expect(yield* here(Effect.replicateEffect(next, 4))).toEqual([0, 2, 4, undefined])
    }))
})
