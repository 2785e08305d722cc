/**
 * Transactions keep their guarantees in extreme conditions, with default settings: long outages, slow links, deep
 * nesting and long writers.
 */
import { Array, Effect, Fiber, Logger, Option, Schema, type Scope } from "effect"
import { describe, expect, it } from "vitest"
import type { Backend } from "../../src/backend/Backend.ts"
import { commitUnknown, denied, unavailable } from "../../src/backend/errors.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../src/backend/StoreError.ts"
import { DCounter, DMap, DQueue, Store, Tx } from "../../src/index.ts"
import { openProcess, remote } from "../support/FarStore.ts"
import { Sim } from "../../testing/Sim.ts"
import { farStore } from "./verify/support/farStore.ts"

const numbers = DMap.make("numbers", { key: Schema.Int, value: Schema.Int })
const items = DQueue.make("items", { value: Schema.Int })
const visits = DCounter.make("visits")

const test = (name: string, body: () => Generator<Effect.Effect<any, any, Scope.Scope>, void, never>) =>
  it(name, () => new Sim({ idleIterations: 1 }).run(Effect.scoped(Effect.gen(body))))

describe("an outage in which a process uses more commit ids than the store retains", () => {
  type Outcome = ReturnType<Backend["Service"]["outcome"]>

  /** The outage begins when the next commit has taken effect. `link.outcome` replaces the outcomes of the store. */
  const setUp = Effect.gen(function* () {
    const server = MemoryBackend.make()
    const far = remote(server)
    const link: { state: "up" | "breaks" | "down"; outcome?: Outcome } = { state: "up" }
    const lost = commitUnknown("The reply was lost.", { client: "", sequence: 0 })
    const ifUp = <A>(call: () => Effect.Effect<A, StoreError>, error = unavailable("The store is down.")) =>
      Effect.suspend(() => (link.state === "down" ? Effect.delay(Effect.fail(error), 1) : call()))
    const process = yield* openProcess({
      ...far,
      read: (request) => ifUp(() => far.read(request)),
      outcome: (id) => ifUp(() => link.outcome ?? far.outcome(id)),
      commit: (requests) =>
        ifUp(() => {
          if (link.state === "up") return far.commit(requests)
          link.state = "down"
          return Effect.andThen(far.commit(requests), Effect.fail(lost))
        }, lost)
    })
    yield* process.run(Effect.all([items.offer(7), visits.add(1), visits.add(1)]))
    link.state = "breaks"
    /** Lets commits fail, and then ends the outage. */
    const outage = Effect.gen(function* () {
      yield* Effect.sleep("10 seconds")
      const count = server.capabilities.limits.outcomesPerClient + 1
      yield* process.run(Effect.replicateEffect(Effect.flip(visits.add(1)), count, { concurrency: "unbounded" }))
      link.state = "up"
    })
    return { ...process, link, outage, server }
  })

  test("does not lose the item of an interrupted take", function* () {
    const { outage, run } = yield* setUp
    const take = yield* Effect.forkScoped(run(Effect.timeoutOption(items.take, "1 second")))
    yield* outage
    yield* run(visits.add(1))
    expect(yield* Fiber.join(take)).toEqual(Option.none())
    expect(yield* run(Effect.timeout(items.take, "1 minute"))).toBe(7)
  })

  test("still lets Store.outcome resolve the commit whose reply was lost when the outage began", function* () {
    const { outage, run } = yield* setUp
    const { reason } = yield* Effect.flip(run(visits.add(10)))
    if (reason._tag !== "CommitUnknown") throw reason
    yield* outage
    yield* run(visits.add(1))
    expect(yield* run(Effect.all([Store.outcome(reason), visits.get]))).toMatchObject([{ _tag: "Committed" }, 13])
  })

  test("blocks no later commit if the store denies requests for outcomes", function* () {
    const { link, outage, run } = yield* setUp
    yield* outage
    link.outcome = Effect.fail(denied("No right."))
    yield* run(visits.add(1))
  })

  test("fails only one commit if the store has moved and its old location is gone", function* () {
    const { link, outage, run, server } = yield* setUp
    yield* outage
    link.outcome = Effect.fail(unavailable("The old place is gone."))
    yield* server.raiseEpoch!(server.sync!.version)
    expect((yield* Effect.flip(run(visits.add(1)))).message).toContain("The commit was not sent")
    yield* run(visits.add(1))
  })

  test("logs a possible loss if the store has evicted the outcome of an interrupted take", function* () {
    const logs: Array<string> = []
    const logged = Effect.provide(Logger.layer([Logger.make(({ message }) => logs.push(String(message)))]))
    const { link, run } = yield* logged(setUp)
    link.outcome = Effect.succeed({ _tag: "Forgotten" })
    yield* logged(run(Effect.timeoutOption(items.take, "1 second")))
    link.state = "up"
    yield* Effect.sleep("10 seconds")
    expect(logs.join()).toContain("its item may be lost")
  })
})

test("a process whose round trips outlast priorityLease does not starve", function* () {
  const open = farStore()
  const [near, far] = [yield* open({ hasCache: true }), yield* open({ hasCache: true, millis: () => 600 })]
  const increment = numbers.update(0, (n) => n + 1)
  yield* near.run(numbers.set(0, 0))
  yield* Effect.forkScoped(near.run(Effect.forever(Effect.delay(increment, 100))))
  yield* Effect.timeout(far.run(increment), "1 minute")
})

test("the priority of a partitioned process expires although some reads fail", function* () {
  const open = farStore()
  let [isPartitioned, reads] = [false, 0]
  const lost = Effect.fail(unavailable("The request was lost."))
  const holder = yield* open({
    wrap: (far) => ({ ...far, commit: (requests) => (isPartitioned ? lost : far.commit(requests)) })
  })
  const lossy = yield* open({
    wrap: (far) => ({ ...far, read: (request) => (++reads % 20 === 0 ? lost : far.read(request)) })
  })
  yield* Effect.forkScoped(holder.run(Store.runLocked(Effect.never)))
  yield* Effect.sleep(100)
  isPartitioned = true
  yield* Effect.timeout(lossy.run(Effect.eventually(Store.runLocked(numbers.set(0, 0)))), "3 seconds")
})

test("a long writer does not reread all its cells after each fetch while others write its map", function* () {
  const server = MemoryBackend.make()
  let cells = 0
  // Like the stores on a network, this one can't read old versions.
  const read: typeof server.read = (request) => {
    cells += request.keys.length
    return server.read({ ...request, at: undefined })
  }
  const open = farStore({ ...server, read })
  const [mine, theirs] = [yield* open({ hasCache: true }), yield* open({ hasCache: true })]
  const count = 300
  yield* Effect.forkScoped(theirs.run(Effect.forever(numbers.setMany(Array.makeBy(40, (key) => [key + count, 0])))))
  const reads = Effect.forEach(Array.range(0, count - 1), (key) => numbers.get(key))
  yield* mine.run(Tx.transact(Effect.andThen(visits.add(1), reads)))
  expect(cells).toBeLessThan(10 * count)
})

test("transactions nest up to maxNestingDepth, and fail with LimitExceeded beyond it", function* () {
  const { run } = yield* openProcess(remote(MemoryBackend.make()))
  const innermost = Effect.andThen(numbers.set(1, 1), Effect.all([numbers.size, numbers.values()]))
  const nest = (depth: number): typeof innermost =>
    Tx.transact(depth === 0 ? innermost : Effect.suspend(() => nest(depth - 1)))
  expect(yield* run(nest(1_000))).toEqual([1, [1]])
  const { reason } = yield* Effect.flip(run(nest(1_001)))
  expect(reason).toMatchObject({ _tag: "LimitExceeded", limit: "maxNestingDepth", max: 1_000 })
})
