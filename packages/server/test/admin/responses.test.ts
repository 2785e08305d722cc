/** Tests the dashboard's RPCs for problems, jobs, entries and processes, and how many cells they read. */
import { assert, describe, it } from "@effect/vitest"
import { Array, Clock, DateTime, Deferred, Effect, Fiber, Layer, Logger, Option, Schema } from "effect"
import { DJobs, DMap, DTopic, Migrations, Sessions, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Catalog from "@weft/domain/Catalog"
import * as Coordination from "@weft/domain/Coordination"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { format } from "@weft/domain/core/keys/KeyDecode"
import { InspectJobs, InspectProcesses } from "@weft/domain/internal"
import * as Lock from "@weft/domain/Lock"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import type { StoreError } from "@weft/domain/StoreError"
import { until } from "@weft/domain/test/until"
import { StoreTupleSpace } from "@weft/tuplespace"
import type { RpcClientError } from "effect/rpc/RpcClientError"
import { TestClock } from "effect/testing"
import { asRange, keyInWords } from "@weft/domain/core/keyNames"
import { isFullScale } from "@weft/domain/testing/scale"
import { awaitWorkers, watchWorkers } from "../../src/admin/lostWorkers.ts"
import { statusOf } from "../../src/admin/status.ts"
import { administrator } from "../../src/admin/Viewer.ts"
import { type By, maxRows } from "../../src/protocol/operators/AdminResponses.ts"
import { client, served } from "./servedDashboard.ts"

const mails = DJobs.make("mails", { value: Schema.String })
const news = DTopic.make("news", { value: Schema.String })
const Person = Schema.Struct({ email: Schema.String, age: Schema.Int, since: Schema.DateTimeUtcFromMillis })
const indexed = (unique: boolean) =>
  DMap.indexed("people", {
    key: Schema.Int,
    value: Person,
    indexes: { email: { key: Schema.String, of: ({ email }) => [email], unique } }
  })
const person = (id: number) => [id, { email: `p${id}@example.org`, age: 30, since: DateTime.makeUnsafe(0) }] as const

const failOne = Effect.provide(Effect.ignore(mails.process(() => Effect.fail("mailbox full"))), Logger.layer([]))
const addDead = (id: string) => Effect.andThen(mails.add("hello", { id, maxAttempts: 1, priority: -1 }), failOne)

const errorMessageOf = <A, E, R>(call: Effect.Effect<A, E, R>) =>
  Effect.map(Effect.flip(call), (error) => (error as StoreError).reason.message)

const problemsWith = (lostWorkers: typeof awaitWorkers) =>
  Effect.flatMap(Catalog.list, (entries) => statusOf(administrator, entries, [], lostWorkers)).pipe(
    Effect.map(({ problems }) => problems.map(({ level, message }) => `${level}: ${message}`))
  )

describe("the problems of statusOf", () => {
  it.effect("include dead jobs, late jobs and late subscribers, but jobs of a paused queue are not late", () =>
    Effect.gen(function* () {
      const problems = problemsWith(awaitWorkers)
      const reader = yield* news.subscribe("archive")
      yield* Effect.all([mails.add("now"), mails.add("later", { delay: "1 day" }), news.publish("hello")])
      assert.deepStrictEqual(yield* problems, [])
      yield* TestClock.adjust("2 minutes")
      assert.deepStrictEqual(yield* problems, ["error: jobs are 2m late", "warning: is 2m behind"])
      yield* Effect.all([addDead("m1"), mails.pause, reader.process(() => Effect.void)])
      assert.deepStrictEqual(yield* problems, ["error: 1 dead job", "warning: paused, with 1 job waiting"])
    }).pipe(Effect.provide(Store.layerMemory))
  )

  it.effect("include a job that keeps failing, even among many delayed jobs, until it is retried or removed", () =>
    Effect.gen(function* () {
      const problems = problemsWith(awaitWorkers)
      const failAgain = (times: number) => Effect.replicateEffect(Effect.andThen(mails.retry("m1"), failOne), times)
      yield* mails.addMany(Array.range(1, 300).map(() => ({ value: "planned", delay: 1 })))
      yield* Effect.andThen(mails.add("hello", { id: "m1" }), failOne)
      yield* failAgain(1)
      assert.deepStrictEqual(yield* problems, [])
      yield* failAgain(1)
      assert.deepStrictEqual(yield* problems, ["warning: 1 job keeps failing, 3 times so far"])
      yield* failAgain(2)
      yield* Effect.andThen(mails.add("hello", { id: "m2" }), failOne)
      const status = yield* statusOf(administrator, yield* Catalog.list, [], awaitWorkers)
      const message = "2 jobs keep failing, up to 5 times so far"
      assert.deepInclude(status.problems[0], { level: "error", collection: "mails", message, cause: "mailbox full" })
      assert.deepStrictEqual([status.queues[0]!.failing, status.queues[0]!.counts.delayed], [2, 302])
      yield* Effect.andThen(mails.retry("m1"), mails.remove("m2"))
      assert.strictEqual(yield* InspectJobs.failing("mails"), 0)
      assert.isEmpty(yield* InspectJobs.listFailing("mails", 10))
    }).pipe(Effect.provide(Store.layerMemory))
  )

  it.effect("include a dead job whose value only its application can decode", () =>
    Effect.gen(function* () {
      const value = Schema.declare(Schema.is(Schema.Int), { identifier: "Own", toCodecJson: () => undefined })
      const visits = DJobs.make("visits", { value })
      yield* visits.add(1, { maxAttempts: 1 })
      yield* Effect.provide(Effect.ignore(visits.process(() => Effect.fail("gone"))), Logger.layer([]))
      assert.deepInclude((yield* Catalog.list)[0], { kind: "unreadable" })
      assert.deepStrictEqual(yield* problemsWith(awaitWorkers), ["error: 1 dead job"])
    }).pipe(Effect.provide(Store.layerMemory))
  )

  it.effect("include a job whose worker has died, but not a job that is only slow", () =>
    Effect.gen(function* () {
      // The worker has a store and a clock of its own. While that clock stands still, it sends no heartbeat.
      const clock = yield* TestClock.make()
      const started = yield* Deferred.make<void>()
      yield* mails.add("slow")
      yield* mails
        .process(() => Effect.andThen(Deferred.succeed(started, undefined), Effect.never))
        .pipe(
          Effect.provide(Store.layer(Layer.succeed(Backend, yield* Backend)), { local: true }),
          Effect.provideService(Clock.Clock, clock),
          Effect.forkScoped
        )
      yield* Deferred.await(started)
      const problems = problemsWith(yield* watchWorkers)
      const later = Effect.andThen(TestClock.adjust("25 seconds"), problems)
      assert.deepStrictEqual(yield* problems, [])
      yield* Effect.repeat(Effect.andThen(clock.adjust(100), InspectProcesses.heartbeats), {
        until: (heartbeats) => [...heartbeats.values()].includes(1)
      })
      assert.deepStrictEqual(yield* later, [])

      const died = ["error: a worker has died, with 1 job active"]
      assert.deepStrictEqual(yield* later, died)
      const command = yield* Effect.forkScoped(problemsWith(awaitWorkers))
      yield* Effect.repeat(TestClock.adjust("1 second"), { until: () => command.pollUnsafe() !== undefined })
      assert.deepStrictEqual(yield* Fiber.join(command), died)
    }).pipe(
      Effect.scoped,
      Effect.provide(Layer.provideMerge(Store.layer(Layer.effect(Backend, Backend)), MemoryBackend.layer()))
    )
  )

  it.effect("include a late subscriber, however many other subscribers there are", () =>
    Effect.gen(function* () {
      yield* Effect.andThen(news.subscribe("z"), news.publish("hello"))
      yield* Effect.forEach(Array.range(1, maxRows), (n) => news.subscribe(`a${n}`))
      yield* TestClock.adjust("2 minutes")
      const { problems } = yield* statusOf(administrator, yield* Catalog.list, [], awaitWorkers)
      assert.deepStrictEqual(
        problems.map(({ message, name }) => `${name} ${message}`),
        ["z is 2m behind"]
      )
    }).pipe(Effect.provide(Store.layerMemory))
  )
})

describe("jobs", () => {
  it.live("Admin.job shows failures, parents and children, and Admin.jobs pages past a removed job", () =>
    Effect.gen(function* () {
      const admin = yield* client
      yield* Effect.provideService(addDead("m1"), Sessions.Owner, "mailer 3")
      yield* mails.add("parent", { id: "parent", children: [mails.ref("m1")] })
      const dead = yield* admin["Admin.job"]({ queue: "mails", id: "m1" })
      assert.deepInclude(dead?.failures[0], { worker: "mailer 3", message: "mailbox full" })
      assert.deepStrictEqual(dead?.parents, [{ queue: "mails", id: "parent" }])
      assert.deepInclude((yield* admin["Admin.job"]({ queue: "mails", id: "parent" }))?.children[0], { id: "m1" })

      yield* mails.addMany(Array.range(1, 52).map((n) => ({ id: `w${n}`, value: "x".repeat(1_000) })))
      const first = yield* admin["Admin.jobs"]({ queue: "mails", list: "waiting" })
      assert.isBelow(String(first.jobs[0]!.value).length, 300)
      yield* mails.remove("w50")
      const second = yield* admin["Admin.jobs"]({ queue: "mails", list: "waiting", cursor: first.next })
      assert.deepStrictEqual([second.jobs.map(({ id }) => id), second.next], [["w51", "w52"], undefined])
    }).pipe(Effect.scoped, Effect.provide(served()))
  )
})

describe("an entry", () => {
  const entries = { collection: "people", section: "entries" }
  const seven = { collection: "people", id: "7" }

  for (const hasHandle of [false, true]) {
    it.live(`can be searched and edited, ${hasHandle ? "with" : "without"} the application's map on the server`, () => {
      const people = indexed(hasHandle)
      return Effect.gen(function* () {
        const admin = yield* client
        yield* people.setMany(Array.range(1, 60).map(person))
        const email = { index: "email" }
        const find = (search: string, by: By = email) => admin["Admin.rows"]({ ...entries, search, by })
        const fields = { email: "p7@example.org", age: 30, since: "1970-01-01T00:00:00.000Z" }
        for (const found of [find("7", "key"), find("p7@")])
          assert.deepStrictEqual(
            (yield* found).rows.map((row) => row.fields),
            [fields]
          )
        const { next: cursor } = yield* find("p")
        assert.lengthOf((yield* admin["Admin.rows"]({ ...entries, search: "p", by: email, cursor })).rows, 10)

        const { version } = (yield* admin["Admin.entry"](seven))!
        const edit = (change: object) =>
          admin["Admin.edit"]({ ...seven, version, value: { ...fields, since: 0, ...change } })
        assert.include(yield* errorMessageOf(edit({ age: 1.5 })), "does not match its Schema")
        assert.include(yield* errorMessageOf(edit({ agee: 1 })), "does not match its Schema")
        if (hasHandle) assert.include(yield* errorMessageOf(edit({ email: "p8@example.org" })), "has the same email")
        yield* edit({ email: "new@example.org" })
        assert.include(yield* errorMessageOf(edit({ age: 31 })), "changed since you opened it")
        if (!hasHandle) assert.include(yield* errorMessageOf(find("new")), "a search could miss entries")
        assert.deepStrictEqual(
          (yield* people.by.email.entries({ equals: "new@example.org" })).map(([id, { age }]) => [id, age]),
          [[7, 30]]
        )
        const [now, before] = [yield* find("new"), yield* find("p7@")]
        assert.deepStrictEqual([now.rows.length, now.warning], [1, undefined])
        // The application removes the stale index cell in the background. Until then, the entry needs a warning.
        if (hasHandle) assert.isEmpty(before.rows)
        else if (before.rows.length > 0) assert.include(before.warning, "may no longer match")
        assert.isEmpty(yield* people.by.email.entries({ equals: "p7@example.org" }))
      }).pipe(Effect.scoped, Effect.provide(served({ collections: hasHandle ? [people] : [] })))
    })
  }

  it.live("can't be edited if the edit would bypass a unique index or a migration", () =>
    Effect.gen(function* () {
      const admin = yield* client
      const edit = Effect.fnUntraced(function* (address: typeof seven) {
        const { value, version } = (yield* admin["Admin.entry"](address))!
        yield* admin["Admin.edit"]({ ...address, version, value })
      })
      yield* indexed(true).set(...person(7))
      assert.include(yield* errorMessageOf(edit(seven)), 'unique index "email"')

      // The old value matches the new Schema, but means something else.
      const Euros = Schema.Struct({ price: Schema.Int })
      const Cents = Schema.Struct({ price: Schema.Number, currency: Schema.optionalKey(Schema.String) })
      yield* DMap.make("prices", { key: Schema.Int, value: Euros }).set(1, { price: 5 })
      const migrations = [Migrations.migration(Euros, ({ price }) => ({ price: 100 * price }))]
      const prices = DMap.make("prices", { key: Schema.Int, value: Cents, migrations })
      yield* prices.set(2, { price: 700 })
      assert.include(yield* errorMessageOf(edit({ collection: "prices", id: "1" })), "can migrate it")
      yield* edit({ collection: "prices", id: "2" })
      assert.deepStrictEqual(yield* prices.get(1), Option.some({ price: 500 }))
    }).pipe(Effect.scoped, Effect.provide(served()))
  )
})

it.live("Admin.clients names each process, and Admin.locks shows each lock's holder and age", () =>
  Effect.gen(function* () {
    const admin = yield* client
    const before = yield* Clock.currentTimeMillis
    yield* Effect.all([
      Lock.write("/reports/2026").scoped,
      Coordination.semaphore("bank", { permits: 2 }).take(1).scoped
    ])
    // A waiting take must not be listed as a lock.
    const space = StoreTupleSpace.make("tasks", { tuple: Schema.Tuple([Schema.String]) })
    yield* Effect.forkScoped(space.take(["never"]))
    yield* until(Effect.map(space.interests, ({ length }) => length === 1))
    const { requests } = yield* admin["Admin.locks"]()
    assert.deepStrictEqual(
      requests.map(({ owner, path }) => [path.slice(1), owner.split(" fiber")[0]]),
      [
        ["reports/2026", "billing 1"],
        ["bank", "billing 1"]
      ]
    )
    assert.isTrue(requests.every(({ sinceMillis }) => sinceMillis! >= before - 1_000))
    assert.deepInclude((yield* admin["Admin.clients"]()).clients[0], { name: "billing 1", locks: 2 })
  }).pipe(Effect.provideService(Sessions.Owner, "billing 1"), Effect.scoped, Effect.provide(served()))
)

it("keyInWords describes raw keys in the user's terms", () => {
  const kinds = new Map([
    ["mails", "DJobs"],
    ["people", "DMap"],
    ["news", "DTopic"]
  ])
  const named = [
    [encode(["mails", true, "42"]), "mails: job 42"],
    [encode(["mails", false, "waiting"]), "mails: waiting jobs"],
    [prefixEnd(encode(["mails", null, "idle"])), "mails: its workers"],
    [encode(["people", true, ["a, b", 2]]), "people: a, b, 2"],
    [encode(["people", null, "todo", "email", 1, "x"]), "people: index email"],
    [encode(["people", null, 1n, "x"]), "people: an index"],
    [encode(["news", false, "subscription", "archive"]), "news: subscriber archive"],
    [encode([null, "session", true, "abc"]), "Weft: sessions of processes"],
    [asRange(encode(["people", true, "ada"])), "people: a range of keys"],
    [asRange(encode(["mails", false, "dead"])), "mails: dead jobs"],
    ["\xff", "a range of keys"]
  ] as const
  for (const [key, words] of named) assert.strictEqual(keyInWords(format(key), kinds), words)
})

it.live("each view reads fewer than 1,000 cells, however large the store is", () => {
  let cells = 0
  const counted = Layer.sync(Backend, () => {
    const { capabilities, changes, commit, outcome, read } = MemoryBackend.make()
    const count = (reply: Effect.Success<ReturnType<typeof read>>) =>
      void (cells += reply.ranges.flat().length + reply.cells.length)
    return Backend.of({
      capabilities,
      changes,
      commit,
      outcome,
      read: (request) => Effect.tap(read(request), (reply) => Effect.sync(() => count(reply)))
    })
  })
  const size = isFullScale ? 100_000 : 2_000
  return Effect.gen(function* () {
    const admin = yield* client
    const people = indexed(true)
    yield* news.subscribe("archive")
    for (const ids of Array.chunksOf(Array.range(1, size), 1_000)) {
      yield* people.setMany(ids.map(person))
      yield* mails.addMany(ids.map((id) => ({ id: `${id}`, value: "hello" })))
      yield* news.publishAll(ids.map(String))
    }
    const views: ReadonlyArray<Effect.Effect<unknown, StoreError | RpcClientError>> = [
      admin["Admin.status"](),
      admin["Admin.jobs"]({ queue: "mails", list: "waiting" }),
      admin["Admin.job"]({ queue: "mails", id: "7" }),
      admin["Admin.schedules"]({ queue: "mails" }),
      admin["Admin.rows"]({ collection: "people", section: "entries" }),
      admin["Admin.rows"]({ collection: "people", section: "entries", search: "p1", by: { index: "email" } }),
      admin["Admin.entry"]({ collection: "people", id: "7" }),
      admin["Admin.rows"]({ collection: "news", section: "messages" }),
      admin["Admin.subscriptions"]({ collection: "news" })
    ]
    for (const [i, view] of views.entries()) {
      cells = 0
      yield* Effect.orDie(view)
      assert.isTrue(cells > 0 && cells < 1_000, `view ${i} has read ${cells} cells`)
    }
    const { rows } = yield* admin["Admin.rows"]({ collection: "news", section: "messages" })
    assert.deepStrictEqual(rows[0]?.fields, { value: `${size}` })
    assert.deepInclude((yield* admin["Admin.subscriptions"]({ collection: "news" }))[0], { unread: 500, hasMore: true })
  }).pipe(Effect.scoped, Effect.provide(served({}, counted)))
})
