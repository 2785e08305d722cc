/** A hot key delays only its own callers, and those that merely read it take a turn only if they need one. */
import { Array, Duration, Effect, Option, Schedule, Schema, type Scope } from "effect"
import { describe, expect, it } from "vitest"
import { unavailable } from "../../src/backend/errors.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { priorityPrefix } from "../../src/core/commits/Footprint.ts"
import { prefixEnd } from "../../src/core/keys/Key.ts"
import { DMap, Store, Tx } from "../../src/index.ts"
import { Sim } from "../../testing/Sim.ts"
import { farStore, type Link } from "./verify/support/farStore.ts"

type Work = Effect.Effect<unknown, unknown, Store>

const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })
const add = (key: number) => accounts.update(key, (n) => n + 1)
const resetAll = accounts.setMany(Array.makeBy(20, (key) => [key, 0]))
const [hot, unrelated] = [0, 19]
const inOrder = (...steps: ReadonlyArray<Work>): Work => Effect.all(steps)
const attemptNumber = Effect.map(Tx.attempt, ({ number }) => number)

const links = {
  direct: {},
  pooled: { wrap: (store) => ({ ...store, capabilities: { ...store.capabilities, hasKeyTurns: false } }) }
} satisfies Record<string, Link>

const start = Effect.fnUntraced(function* (count: number, link: Link = {}, server = MemoryBackend.make()) {
  const open = farStore(server)
  const all = yield* Effect.forEach(Array.range(1, count), () =>
    open({ hasCache: true, millis: () => 10, options: { reportInterval: 0 }, ...link })
  )
  const [first, last] = [all[0], all.at(-1)!]
  yield* first.run(resetAll)
  /** Runs transactions that begin shortly after each other, spread over the processes. */
  const burst = (size: number, body: (i: number) => Work) =>
    Effect.forEach(Array.range(0, size - 1), (i) => all[i % count]!.run(Effect.delay(Tx.transact(body(i)), 37 * i)), {
      concurrency: "unbounded"
    })
  /** Repeats work in the last process. Returns the list of its latencies, which keeps growing. */
  const repeat = (work: Work) => {
    const millis: Array<number> = []
    const once = Effect.map(Effect.timed(work), ([time]) => millis.push(Duration.toMillis(time)))
    return Effect.as(Effect.forkScoped(last.run(Effect.forever(Effect.delay(once, 300)))), millis)
  }
  return { all, burst, first, last, repeat }
})

const test = (name: string, body: () => Generator<Effect.Effect<any, any, Scope.Scope>, void, never>) =>
  it(name, () => new Sim({ seed: 1, idleIterations: 1 }).run(Effect.scoped(Effect.gen(body))))

const charge = (millis: number) =>
  Effect.flatMap(accounts.get(hot), (n) => Effect.delay(accounts.set(hot, Option.getOrThrow(n) - 1), millis))

/** A conflict ends this body at its second account, so no failed attempt shows all its reads. */
const transfer = (from: number) => inOrder(add(from), Effect.sleep(800), add(from + 1))

/** Makes the key hot in the first process. */
const heat = Effect.fnUntraced(function* (link: Link) {
  const world = yield* start(3, link)
  const writers = world.all.map(({ run }) => run(Effect.replicateEffect(Tx.transact(charge(1)), 20)))
  yield* Effect.all(writers, { concurrency: "unbounded" })
  yield* Effect.sleep(100)
  yield* world.first.run(accounts.get(hot))
  return world
})

describe("slow transactions don't delay the writer of another key", () => {
  const check = (name: string, processes: number, link: Link, body: Work) =>
    test(`${name}, in ${processes} process(es)`, function* () {
      const { burst, repeat } = yield* start(processes, link)
      const latencies = yield* repeat(add(unrelated))
      yield* burst(12, () => body)
      yield* Effect.sleep(500)
      expect(Math.max(...latencies)).toBeLessThan(100)
    })

  // A body counts as slow from 650 ms on, outlasts a turn at 750 ms, and announces its priority from 1 s on.
  for (const millis of [600, 700, 800, 1_200]) {
    check(`bodies of ${millis} ms`, 1, links.direct, charge(millis))
    for (const [name, link] of Object.entries(links)) check(`bodies of ${millis} ms, ${name}`, 2, link, charge(millis))
  }
  check(
    "bodies that read a range",
    2,
    links.direct,
    inOrder(accounts.values({ until: 3 }), Effect.sleep(800), add(hot))
  )
  check("bodies that conflicts always cut short", 1, links.direct, transfer(hot))
})

describe("a writer of 7 s commits in its only attempt with priority", () => {
  const half = Effect.sleep(3_500)
  const later = (read: Work) => (attempt: number) => inOrder(add(hot), half, attempt > 2 ? read : Effect.void, half)
  const bodies: Record<string, (attempt: number) => Work> = {
    "reads the same key": () => charge(7_000),
    "is always cut short": () => inOrder(add(hot), half, add(1), half, add(2)),
    "reads another key in each attempt": (key) => inOrder(add(key), half, half),
    "reads another range in each attempt": (from) =>
      inOrder(accounts.values({ from, through: from }), accounts.set(unrelated, 1), half, half),
    "is cut short at a new key": later(accounts.get(5)),
    "is cut short at several new keys": later(accounts.getMany([5, 6])),
    "is cut short at a new range": later(accounts.values({ from: 5 }))
  }
  for (const [name, body] of Object.entries(bodies))
    for (const processes of [1, 2])
      test(`if it ${name}, in ${processes} process(es)`, function* () {
        const { first, repeat } = yield* start(processes)
        yield* repeat(add(hot))
        // Each key has its own writer. A priority on any one key would stop a writer of them all.
        for (const key of Array.range(1, 9)) yield* repeat(accounts.set(key, 0))
        expect(yield* first.run(Tx.transact(Effect.tap(attemptNumber, body)))).toBeLessThanOrEqual(5)
      })
})

describe("beside another process", () => {
  test("a writer of 7 s commits if only its last attempt reads a key that the other writes", function* () {
    const { first, repeat } = yield* start(2)
    yield* Effect.forkScoped(first.run(Effect.forever(Effect.delay(add(hot), 300))))
    for (const key of [4, 5]) yield* repeat(accounts.set(key, 0))
    const body = (key: number) => inOrder(add(hot), add(key), Effect.sleep(7_000))
    expect(yield* first.run(Tx.transact(Effect.tap(attemptNumber, body)))).toBe(4)
  })

  test("slow transactions don't poll because of its unrelated commits", function* () {
    const { burst, first, repeat } = yield* start(2)
    yield* repeat(add(unrelated))
    yield* burst(24, (i) => (i % 2 === 0 ? charge(800) : Effect.void))
    expect(first.counts.calls / 12).toBeLessThan(11)
  })
})

describe("a lone process", () => {
  const bodies = { "one key": () => charge(800), "cells that overlap": (i: number) => transfer(2 * (i % 2)) }
  for (const [name, body] of Object.entries(bodies))
    test(`does not poll while slow transactions have priority: ${name}`, function* () {
      const { burst, first } = yield* start(1)
      yield* burst(24, body)
      // Each writes its cell, reads the others, renews the cell three times, commits, and removes the cell.
      expect(first.counts.calls / 24).toBeLessThan(11)
    })

  test("does not block the keys of transactions that still wait for priority", function* () {
    const { burst, repeat } = yield* start(1)
    const latencies = yield* Effect.forEach(Array.range(0, 5), (i) => repeat(add(2 * i)))
    yield* burst(6, (i) => transfer(2 * i))
    yield* Effect.sleep(500)
    expect(Math.max(...latencies.flat())).toBeLessThan(2 * 800)
  })

  test("removes its priority cell later if the store refuses that once", function* () {
    const server = MemoryBackend.make()
    const faults = [Effect.fail(unavailable("The call was refused."))]
    const wrap: Link["wrap"] = (store) => ({
      ...store,
      commit: (batch) => (batch[0]?.writes[0]?._tag === "Delete" && faults.pop()) || store.commit(batch)
    })
    const { first } = yield* start(1, { wrap }, server)
    yield* first.run(Store.runLocked(charge(800)))
    yield* Effect.sleep(5_000)
    expect(faults).toEqual([])
    expect(server.sync!.range({ start: priorityPrefix, end: prefixEnd(priorityPrefix) })).toEqual([])
  })
})

describe("a writer that has read a hot key", () => {
  const order = inOrder(add(unrelated), accounts.get(hot))
  const rows: ReadonlyArray<readonly [string, Link, Work, turns: number]> = [
    ["commits without a turn behind a pooler", links.pooled, Tx.transact(order), 0],
    ["takes a turn if the store grants turns", links.direct, Tx.transact(order), 1],
    ["takes a turn if it changes the key", links.pooled, Tx.transact(inOrder(order, add(hot))), 1],
    [
      "takes a turn if a retry would take longer",
      links.pooled,
      Tx.transact(inOrder(accounts.get(hot), Effect.sleep(200), order)),
      1
    ],
    ["takes a turn if it has a Schedule", links.pooled, Tx.transactWith(order, { retry: Schedule.recurs(0) }), 1],
    ["takes a turn if it may not escalate", links.pooled, Tx.transactWith(order, { escalate: false }), 1],
    ["takes a turn if it is large", links.pooled, Tx.transact(inOrder(order, accounts.getMany(Array.range(1, 300)))), 1]
  ]
  for (const [name, link, work, turns] of rows)
    test(name, function* () {
      const { first } = yield* heat(link)
      const before = first.stats.turns
      yield* first.run(work)
      expect(first.stats.turns - before).toBe(turns)
    })

  test("takes a turn after four conflicts", function* () {
    const { all, first } = yield* heat(links.pooled)
    for (const { run } of all) yield* Effect.forkScoped(run(Effect.forever(add(hot))))
    const body = Effect.andThen(Effect.andThen(order, Effect.sleep(30)), attemptNumber)
    const attempts = yield* first.run(Effect.replicateEffect(Tx.transact(body), 5))
    expect(Math.max(...attempts)).toBeLessThanOrEqual(8)
  })
})
