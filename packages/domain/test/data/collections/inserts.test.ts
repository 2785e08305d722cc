/**
 * Tests the round trips of inserts on a remote store. To save a read, an insert guesses that its keys are absent, and
 * the commit validates that. A wrong guess must not be visible to the caller. In simulated time.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import { denied } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as RetryPolicy from "../../../src/stm/RetryPolicy.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { checkGuesses } from "../../support/collections/guessLaw.ts"
import { chooseSeed } from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { Sim } from "../../../testing/Sim.ts"
import { Situations } from "../../support/Situations.ts"
import { withoutReports } from "../../support/withoutReports.ts"
import { farStore } from "../../stm/verify/support/farStore.ts"

const simulate = <A, E>(program: Effect.Effect<A, E, Scope.Scope>) =>
  new Sim({ seed: 1 }).run(Effect.orDie(Effect.scoped(withoutReports(program))))

const options = { key: Schema.Int, value: Schema.Struct({ email: Schema.Int, team: Schema.Int }) }
let keyComputations = 0
const emailOf = ({ email }: { readonly email: number }) => {
  keyComputations++
  return [email]
}
const users = DMap.indexed("users", {
  ...options,
  indexes: {
    email: { key: Schema.Int, of: emailOf, unique: true },
    team: { fields: ["team"] }
  },
  totals: { members: { fields: ["team"] } }
})
const sessions = DMap.make("sessions", { ...options, timeToLive: "1 hour" })
const seen = DSet.make("seen", { value: Schema.Int })

const user = (email: number, team = 0) => ({ email, team })
const numbers = (length: number, from = 0) => Array.from({ length }, (_, i) => from + i)
const withoutRetries = Effect.provide(RetryPolicy.layer(Schedule.recurs(0)))

type Call = (n: number) => Effect.Effect<unknown, StoreError, Store>

const insert: Call = (n) => users.set(n, user(n))

/** Opens a process. `callsFor` makes a call for each number, and returns how many calls to the store they took. */
const openProcess = Effect.fnUntraced(function* (open: ReturnType<typeof farStore>) {
  const process = yield* open({ hasCache: true })
  const callsFor = Effect.fnUntraced(function* (call: Call, all: ReadonlyArray<number>) {
    const before = process.counts.calls
    for (const n of all) yield* process.run(call(n))
    return process.counts.calls - before
  })
  return { ...process, callsFor }
})

it.each<[string, Call]>([
  ["set", insert],
  ["setMany", (n) => users.setMany(numbers(5, 5 * n).map((each) => [each, user(each)]))],
  ["getAndSet", (n) => users.getAndSet(n, user(n))],
  ["compareAndSet", (n) => users.compareAndSet(n, "empty", user(n))],
  ["set with a time to live", (n) => sessions.set(n, user(n))],
  ["add of a set", (n) => seen.add(n)],
  ["addMany of a set", (n) => seen.addMany(numbers(5, 5 * n))]
])("an insert by %s needs one call, also in two concurrent processes", (_, call) =>
  simulate(
    Effect.gen(function* () {
      const open = farStore()
      const both = [yield* openProcess(open), yield* openProcess(open)]
      const inBoth = (from: number, count: number) =>
        Effect.forEach(both, ({ callsFor }, i) => callsFor(call, numbers(count, from + 1000 * i)), { concurrency: 2 })
      yield* inBoth(0, 10)
      expect(yield* inBoth(10, 30)).toEqual([30, 30])
    })
  )
)

it("a process stops guessing after updates of uncached entries, and resumes after inserts", () =>
  simulate(
    Effect.gen(function* () {
      const open = farStore()
      yield* (yield* open()).run(Effect.forEach(numbers(20), insert))
      const { callsFor } = yield* openProcess(open)
      yield* callsFor(insert, numbers(20, 100))
      expect(yield* callsFor(insert, numbers(3))).toBe(3 * 3)
      expect(yield* callsFor(insert, numbers(10, 3))).toBe(10 * 2)
      expect(yield* callsFor(insert, numbers(4, 200))).toBe(4 * 2)
      // An update of a cached entry needs no guess, so it does not count against guessing.
      expect(yield* callsFor(insert, numbers(10))).toBe(10)
      expect(yield* callsFor(insert, numbers(10, 300))).toBe(10)
    })
  ))

it("an insert computes its unique keys once", () =>
  simulate(
    Effect.gen(function* () {
      const { callsFor, run } = yield* openProcess(farStore())
      yield* callsFor(insert, numbers(10))
      keyComputations = 0
      yield* run(users.setMany(numbers(50, 100).map((n) => [n, user(n)])))
      expect(keyComputations).toBe(50)
    })
  ))

it("transaction bodies and callbacks never see an existing entry as absent", () =>
  simulate(
    Effect.gen(function* () {
      const open = farStore()
      yield* (yield* open()).run(Effect.forEach(numbers(3), insert))
      const { callsFor, run } = yield* openProcess(open)
      yield* callsFor(insert, numbers(20, 100))
      const observed: Array<unknown> = []
      const observe = <A>(value: A) => {
        observed.push(value)
        return value
      }
      yield* run(Tx.transact(Effect.map(users.getAndSet(0, user(0)), observe)))
      yield* run(users.modifyAt(1, observe))
      yield* run(users.getOrSet(2, () => observe(user(2))))
      expect(observed).toEqual([Option.some(user(0)), Option.some(user(1))])
    })
  ))

it("a wrong guess uses up no retries of the calls that have read its writes", () =>
  simulate(
    Effect.gen(function* () {
      const open = farStore()
      yield* (yield* open()).run(insert(0))
      const { callsFor, run } = yield* openProcess(open)
      yield* callsFor(insert, numbers(20, 100))
      // The email 50 seems to be taken while the first commit is pending.
      const first = yield* Effect.forkChild(run(withoutRetries(users.compareAndSet(0, "empty", user(50)))))
      yield* Effect.sleep(0.5)
      const copy = Tx.transact(
        Effect.flatMap(users.get(0), (found) => users.set(2, user(2, Option.getOrThrow(found).email)))
      )
      yield* Effect.forEach([users.set(1, user(50)), copy], (each) => run(withoutRetries(each)), { concurrency: 2 })
      expect(yield* Fiber.join(first)).toBe(false)
      expect(yield* run(users.values({ limit: 3 }))).toEqual([user(0), user(50), user(2)])
    })
  ))

it("a process that may no longer write is denied only the calls that would write", () =>
  simulate(
    Effect.gen(function* () {
      const open = farStore()
      yield* (yield* open()).run(Effect.andThen(seen.add(0), insert(0)))
      let mayWrite = true
      const { run } = yield* open({
        hasCache: true,
        wrap: (backend) => ({
          ...backend,
          commit: (requests) => (mayWrite ? backend.commit(requests) : Effect.fail(denied("It may only read")))
        })
      })
      const addsOf = (n: number) => [seen.add(n), users.compareAndSet(n, "empty", user(n))]
      const outcomesFor = (n: number) =>
        run(Effect.forEach(addsOf(n), (call) => Effect.catch(call, ({ reason }) => Effect.succeed(reason._tag))))
      yield* Effect.forEach(numbers(20, 100), outcomesFor)
      mayWrite = false
      expect([yield* outcomesFor(0), yield* outcomesFor(1)]).toEqual([
        [false, false],
        ["Denied", "Denied"]
      ])
      mayWrite = true
      expect(yield* outcomesFor(1)).toEqual([true, true])
    })
  ))

it("a guess never changes a result or an error, even with a small requestWrites", async () => {
  const calls = ["set", "setMany", "getAndSet", "getOrSet", "compareAndSet", "modify", "add", "addMany"]
  const errors = ["NotUnique", "LimitExceeded", "InvalidInput"]
  const situations = new Situations([...calls, ...errors])
  const first = chooseSeed()
  for (let seed = first; seed < first + (isFullScale ? 200 : 2); seed++) {
    await simulate(
      Effect.gen(function* () {
        let connection!: Backend["Service"]
        const open = farStore(MemoryBackend.make({ limits: { requestWrites: 30 } }))
        yield* open({ hasCache: true, wrap: (backend) => (connection = backend) })
        const checked = checkGuesses(seed, 100, (call, error) =>
          [call, error ?? call].forEach((each) => situations.note(each))
        )
        yield* Effect.provideService(checked, Backend, connection)
      })
    )
  }
  situations.assertAllReached()
})
