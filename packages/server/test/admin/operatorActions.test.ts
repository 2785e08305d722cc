/**
 * The dashboard (the page) and the command line find jobs and change them, free locks, and read every kind of
 * collection.
 */
import { assert, it } from "@effect/vitest"
import { Array, Effect, Fiber, Latch, Layer, Logger, Schedule, Schema } from "effect"
import { DBytes, DCounter, DDoc, DJobs, DList, DMap, DQueue, DRef, DSet, Sessions, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Lock from "@weft/domain/Lock"
import { isFullScale } from "@weft/domain/testing/scale"
import { withLongLease } from "@weft/domain/test/timeouts"
import { valueTest } from "../../src/admin/valueTest.ts"
import type { JobList, JobSearch } from "../../src/protocol/operators/AdminResponses.ts"
import { runWeft } from "../support/runWeft.ts"
import { serve } from "../support/served.ts"
import { client, served } from "./servedDashboard.ts"

const refunds = DJobs.make("refunds", {
  value: Schema.Struct({ order: Schema.Int, shop: Schema.String }),
  retry: Schedule.spaced("1 hour")
})

/** Returns a function that runs `weft` on the store of the page, and gives its exit code and what it has printed. */
const commandLine = Effect.gen(function* () {
  const weft = runWeft({ WEFT_STORE: `weft://127.0.0.1:${yield* serve({}, Layer.succeed(Backend, yield* Backend))}` })
  return (...args: ReadonlyArray<string>) =>
    Effect.promise(() => weft(...args)).pipe(
      Effect.map(({ errors, exitCode, printed }) => `${exitCode} ${printed}${errors}`)
    )
})

/**
 * Orders 0 to 119 fail, the odd ones by a timeout. Orders 200 and 201 are delayed. The list "failing" has the jobs that
 * wait for a retry, and "planned" the other delayed jobs.
 */
const failRefunds = Effect.gen(function* () {
  yield* refunds.addMany(Array.makeBy(120, (order) => ({ id: `${order}`, value: { order, shop: "north" } })))
  const fail = refunds.process(({ order }) => Effect.fail(order % 2 === 1 ? "timeout" : "declined"))
  yield* Effect.provide(Effect.replicateEffect(Effect.ignore(fail), 120), Logger.layer([]))
  yield* refunds.add({ order: 200, shop: "north" }, { id: "200", delay: "1 day" })
  yield* refunds.add({ order: 201, shop: "south" }, { id: "201", delay: "1 day", group: { key: "ada" } })
})

it("a search in values finds parts of strings and numbers, or exactly one field", () => {
  const value = { order: { id: 170 }, tags: ["a", 'say "b"'], url: "/pay?id=3" }
  const finds = (text: string, json: Schema.Json = value) => valueTest(() => json, text)(undefined)
  for (const text of ["17", "order.id=170", "tags=a", '"b"', "id=3"]) assert.isTrue(finds(text), text)
  for (const text of ["order", "order.id=17", "id=170", "order=[object Object]", "=3"])
    assert.isFalse(finds(text), text)
  assert.deepStrictEqual([finds("=17", 17), finds("=17", 170)], [true, false])
})

it.live("Admin.changeJobs changes exactly the jobs that the same search lists", () =>
  Effect.gen(function* () {
    const admin = yield* client
    yield* failRefunds
    const idsOf = Effect.fnUntraced(function* (list: JobList, search: JobSearch = {}) {
      const ids: Array<number> = []
      let cursor: string | undefined
      do {
        const { found, jobs, next } = yield* admin["Admin.jobs"]({ queue: "refunds", list, search, cursor })
        ids.push(...jobs.map(({ id }) => Number(id)))
        if (found !== undefined) assert.strictEqual(found.count > jobs.length, next !== undefined)
        cursor = next
      } while (cursor !== undefined)
      return ids.sort((a, b) => a - b)
    })
    assert.deepStrictEqual(yield* idsOf("failing"), Array.range(0, 119))
    assert.deepStrictEqual(yield* idsOf("planned"), [200, 201])
    assert.deepStrictEqual(yield* idsOf("planned", { group: "ada" }), [201])
    assert.deepStrictEqual(yield* idsOf("planned", { error: "timeout" }), [])
    assert.deepStrictEqual(yield* idsOf("failing", { value: "order=11" }), [11])
    assert.deepStrictEqual(yield* idsOf("failing", { value: "11", error: "decl" }), [110, 112, 114, 116, 118])

    const timedOut = { queue: "refunds", list: "failing", search: { error: "timeout" } } as const
    assert.deepStrictEqual((yield* admin["Admin.jobs"](timedOut)).found, { count: 60, hasMore: false })
    const found = yield* idsOf("failing", timedOut.search)
    assert.strictEqual(yield* admin["Admin.changeJobs"]({ ...timedOut, action: "retry" }), 60)
    assert.deepStrictEqual(yield* idsOf("waiting"), found)
    assert.strictEqual(yield* admin["Admin.changeJobs"]({ queue: "refunds", list: "planned", action: "remove" }), 2)
    for (const search of [{ group: undefined as never }, { value: "" }]) {
      const removal = Effect.suspend(() => admin["Admin.changeJobs"]({ ...timedOut, search, action: "remove" }))
      assert.strictEqual((yield* Effect.exit(removal))._tag, "Failure")
    }
    assert.lengthOf(yield* idsOf("failing"), 60)

    const weft = yield* commandLine
    assert.match(yield* weft("job", "list", "refunds", "--value", "order=4", "--json"), /^0 {"id":"4",[^\n]*$/)
    assert.match(yield* weft("job", "remove-all", "refunds", "--value", ""), /^1 /)
    assert.match(yield* weft("job", "remove-all", "refunds", "--value", "11"), /^0 11\b/)
  }).pipe(Effect.scoped, Effect.provide(served()))
)

const visits = DCounter.make("visits")

for (const by of ["page", "command line"]) {
  it.live(`the ${by} frees a stuck lock, and its holder can write no more`, () =>
    Effect.gen(function* () {
      const [admin, weft] = [yield* client, yield* commandLine]
      const lock = Lock.write("/exports/2026")
      const [isHeld, continues] = [yield* Latch.make(), yield* Latch.make()]
      const stuck = yield* lock
        .withLock(Effect.all([isHeld.open, continues.await, visits.add(100)]))
        .pipe(
          Effect.provide(Store.layer(Layer.succeed(Backend, yield* Backend))),
          Effect.provideService(Sessions.Owner, "exporter"),
          Effect.flip,
          Effect.forkScoped
        )
      yield* isHeld.await
      const next = yield* Effect.forkScoped(lock.withLock(visits.add(1)))
      const { requests } = yield* Effect.repeat(admin["Admin.locks"](), {
        until: ({ total }) => total > 1,
        schedule: Schedule.spaced(5)
      })
      assert.deepStrictEqual(
        requests.map(({ mode, state }) => `${state} ${mode}`),
        ["holds write", "waits write"]
      )
      if (by === "page") {
        const [holder, waiter] = requests.map(({ index, session, stamp }) => ({ session: session!, stamp, index }))
        assert.isFalse(yield* admin["Admin.endSession"](waiter!))
        assert.isTrue(yield* admin["Admin.endSession"](holder!))
      } else {
        assert.notMatch(yield* weft("lock", "list"), / IX /)
        assert.match(yield* weft("lock", "free", "/exports", "--yes"), /^2 /)
        assert.match(yield* weft("lock", "free", "/exports/2026"), /^1 .*session of exporter/s)
        assert.match(yield* weft("lock", "free", "/exports/2026", "--yes"), /^0 .*ended +write +exporter/s)
      }
      yield* Effect.andThen(Fiber.join(next), continues.open)
      assert.include((yield* Fiber.join(stuck)).message, "lost")
      assert.strictEqual(yield* visits.get, 1)
    }).pipe(withLongLease, Effect.scoped, Effect.provide(served()))
  )
}

it.live("the dashboard and the command line read every kind of collection", () =>
  Effect.gen(function* () {
    const [admin, weft] = [yield* client, yield* commandLine]
    const Theme = Schema.Struct({ dark: Schema.Boolean })
    yield* Effect.all([
      visits.add(42),
      DRef.make("theme", { value: Theme, initial: { dark: false } }).set({ dark: true }),
      DDoc.make("doc", { value: Theme, initial: { dark: false } }).set({ dark: true }),
      DBytes.make("logo").append(new TextEncoder().encode("hi")),
      DSet.make("tags", { value: Schema.String }).addMany(["a", "b"]),
      DList.make("steps", { value: Schema.String }).appendAll(["one", "two", "three"]),
      DQueue.make("inbox", { value: Schema.String }).offer("hello")
    ])
    const expected = {
      "get visits": "0 42",
      "get theme --json": '0 {"dark":true}',
      "get doc --json": '0 {"dark":true}',
      "get logo": "0 hi",
      "get logo --json": '0 "aGk="',
      "get tags a": "0 a",
      "get steps 1": "0 two",
      "range tags --after a --json": '0 {"element":"b"}',
      "range steps --reverse --limit 1 --until 2 --json": '0 {"index":1,"value":"two"}',
      "range steps --after 1 --json": '0 {"index":2,"value":"three"}'
    }
    for (const [line, printed] of Object.entries(expected)) assert.strictEqual(yield* weft(...line.split(" ")), printed)
    assert.match(yield* weft("get", "tags", "c"), /^2 /)
    assert.include(yield* weft("get", "inbox"), "`weft queue list` reads this one")
    yield* DMap.make("weft.own", { key: Schema.String, value: Schema.Int }).set("a", 1)
    assert.include(yield* weft("set", "doc", "dark", "true"), '"doc" is a DDoc. The store has no DMap of yours.')
    const { rows } = yield* admin["Admin.rows"]({ collection: "visits", section: "value" })
    assert.deepStrictEqual(rows[0]!.fields, { value: 42 })
  }).pipe(Effect.scoped, Effect.provide(served()))
)

it.live("Admin.status has details for only 50 collections, but lists all names and job queues", () =>
  Effect.gen(function* () {
    const admin = yield* client
    const names = Array.makeBy(isFullScale ? 1_000 : 70, (i) => `counter ${1_000 + i}`)
    yield* Effect.forEach(names, (name) => DCounter.make(name).add(1))
    yield* DSet.make("tags", { value: Schema.String }).add("red")
    yield* refunds.add({ order: 1, shop: "north" })
    const { collections, queues } = yield* admin["Admin.status"]()
    assert.deepStrictEqual(
      [...collections, ...queues].map(({ name }) => name),
      [...names, "tags", "refunds"]
    )
    assert.lengthOf(
      collections.filter(({ isOnlyName }) => isOnlyName !== true),
      50
    )
    const [tags] = yield* admin["Admin.collections"]({ names: ["tags", "missing"] })
    assert.strictEqual(tags!.sections[0]!.count, 1)
  }).pipe(Effect.scoped, Effect.provide(served()))
)
