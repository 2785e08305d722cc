/**
 * The dashboard and the command line list leased, delayed and dead items, and retry or remove them. Queues and tuple
 * spaces behave alike.
 */
import { Effect, Fiber, Layer, Redacted, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DQueue, Sessions, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { maxNameLength } from "@weft/domain/core/sessions/SessionCells"
import { Value } from "@weft/domain/core/values/Value"
import { withExpiry, withoutMetadata } from "@weft/domain/core/values/ValueMetadata"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import type { StoreError } from "@weft/domain/StoreError"
import { withLongLease } from "@weft/domain/test/timeouts"
import { until } from "@weft/domain/test/until"
import { Operation } from "@weft/domain/unstable"
import { StoreTupleSpace } from "@weft/tuplespace"
import * as SpaceStatus from "@weft/tuplespace/internal/SpaceStatus"
import { any } from "@weft/tuplespace/TupleSpace"
import { permissions } from "../../src/auth/Permissions.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { serveApi } from "../support/clients.ts"
import { runWeft } from "../support/runWeft.ts"
import { run } from "../support/served.ts"
import { client, loggedIn, served } from "./servedDashboard.ts"

const Task = Schema.Tuple([Schema.String, Schema.Redacted(Schema.String)])
const api = {
  items: DQueue.make("items", { value: Task, maxDeliveries: 1 }),
  tuples: StoreTupleSpace.make("tuples", { tuple: Task, maxDeliveries: 1 })
}
const remote = Collections.remote(api)
const taskOf = (path: string) => [path, Redacted.make("hunter2")] as const

const smallCommits = MemoryBackend.layer({ limits: { requestBytes: 20_000 } })

const token = Redacted.make("root")
const users = { reader: Redacted.make("reader"), stranger: Redacted.make("stranger") }

/** An owner's name that would clear a terminal, and is too long. */
const owner = `worker-1 \u001b[2J${"x".repeat(500)}`
const shownOwner = owner.slice(0, maxNameLength)

type Step = Effect.Effect<unknown, StoreError, any>

const kinds: Record<string, { add: (path: string) => Step; lease: Step; size: Step; command: string; list: string }> = {
  items: {
    add: (path) => remote.items.offer(taskOf(path)),
    lease: remote.items.takeLeased,
    size: api.items.size,
    command: "queue",
    list: "list"
  },
  tuples: {
    add: (path) => remote.tuples.out(taskOf(path)),
    lease: remote.tuples.takeLeased([any, any]),
    size: api.tuples.count([any, any]),
    command: "tuple",
    list: "read"
  }
}

describe.each(Object.entries(kinds))("%s", (collection, { add, command, lease, list, size }) => {
  /** A typed client fails three tasks, and holds a fourth. Returns the command line. */
  const incident = Effect.gen(function* () {
    yield* permissions.setMany([
      ["reader", { read: [collection] }],
      ["stranger", { read: ["other"] }]
    ])
    const { port } = yield* serveApi(api, yield* Backend, { token, users })
    const url = `weft://127.0.0.1:${port}`
    const worker = Client.layer(api, url, { token }).pipe(Layer.provide(Layer.succeed(Sessions.Owner, owner)))
    const fail = Effect.exit(Effect.scoped(Effect.andThen(lease, Effect.fail("syntax error"))))
    const work = Effect.all([Effect.forEach(["a", "b", "c", "hangs"], add), fail, fail, fail, lease])
    yield* Effect.provideContext(withLongLease(work), yield* Layer.build(worker))
    return (user: string, ...args: ReadonlyArray<string>) =>
      Effect.promise(() => runWeft({ WEFT_STORE: url, WEFT_TOKEN: user })(...args))
  })
  const test = (title: string, body: Effect.Effect<unknown, unknown, any>) =>
    // The cast is right, because `served` provides all that the tests need.
    it(title, () => run(Effect.provide(Effect.scoped(body), served({ token, users })) as Effect.Effect<unknown>))

  test(
    "the dashboard lists leases and dead letters, and only a writer retries or removes one",
    Effect.gen(function* () {
      yield* incident
      const [root, reader, stranger] = yield* Effect.all([loggedIn("root"), loggedIn("reader"), loggedIn("stranger")])
      const [leased, dead] = [
        { collection, section: "leased" },
        { collection, section: "dead" }
      ]
      const held = (yield* reader["Admin.rows"](leased)).rows
      expect(held).toMatchObject([{ cells: { holder: shownOwner, deliveries: 1 } }])
      const { rows } = yield* reader["Admin.rows"](dead)
      expect(rows.map(({ cells }) => cells)).toEqual(
        Array.from("abc", () => ({ deliveries: 1, error: "syntax error" }))
      )
      expect(JSON.stringify([held, rows])).toMatch(/"hangs".*"a".*"b".*"c"/)
      expect(JSON.stringify([held, rows])).not.toContain("hunter2")
      expect(JSON.stringify(yield* reader["Admin.rows"]({ ...dead, reveal: true }))).toContain("hunter2")
      expect((yield* root["Admin.clients"]()).clients).toMatchObject([{ name: shownOwner, items: 1 }])
      const retry = { ...dead, id: rows[1]!.id, action: "retry" } as const
      const remove = { ...dead, id: rows[0]!.id, action: "remove" } as const
      for (const call of [
        stranger["Admin.rows"](leased),
        stranger["Admin.rows"](dead),
        reader["Admin.change"](retry),
        reader["Admin.change"](remove)
      ] as ReadonlyArray<Effect.Effect<unknown, unknown>>)
        expect(yield* Effect.flip(call)).toMatchObject({ reason: { _tag: "Denied" } })
      expect(yield* Effect.forEach([retry, retry, remove], (each) => root["Admin.change"](each))).toEqual([
        true,
        false,
        true
      ])
      expect([(yield* root["Admin.rows"](dead)).rows, yield* size]).toEqual([[rows[2]], 1])
    })
  )

  test(
    "only a reader counts the matching dead letters, and only a writer changes them",
    Effect.gen(function* () {
      yield* incident
      const [root, reader, stranger] = yield* Effect.all([loggedIn("root"), loggedIn("reader"), loggedIn("stranger")])
      const selection = { collection, search: { value: "hunter" }, reveal: true }
      const { count, seenAt } = yield* reader["Admin.countLetters"](selection)
      const removal = { ...selection, seenAt, action: "remove" } as const
      expect(yield* Effect.flip(stranger["Admin.countLetters"](selection))).toMatchObject({
        reason: { _tag: "Denied" }
      })
      expect(yield* Effect.flip(reader["Admin.changeLetters"](removal))).toMatchObject({ reason: { _tag: "Denied" } })
      const removed = Effect.forEach([false, true], (reveal) => root["Admin.changeLetters"]({ ...removal, reveal }))
      expect([count, yield* removed]).toEqual([3, [0, 3]])
    })
  )

  test(
    "the command line lists leases and dead letters, and only a writer retries or removes them",
    Effect.gen(function* () {
      const weft = yield* incident
      const rows = (user: string, word: string, ...args: ReadonlyArray<string>) =>
        Effect.map(weft(user, command, word, collection, ...args, "--json"), ({ printed }) =>
          printed.split("\n").flatMap((line) => (line ? [JSON.parse(line)] : []))
        )
      const valueOf = (path: string) => [path, { $weft: "redacted" }]
      expect(yield* rows("reader", list, "--dead")).toEqual(
        Array.from("abc", (path) => ({ deliveries: 1, failure: "syntax error", value: valueOf(path) }))
      )
      const held = { deliveries: 1, value: valueOf("hangs") }
      expect(yield* rows("root", list, "--leased")).toEqual([{ ...held, holder: shownOwner }])
      // Only an administrator may read sessions.
      expect(yield* rows("reader", list, "--leased")).toEqual([held])
      expect((yield* weft("root", command, list, collection, "--leased")).printed).toContain("worker-1 \\u001b[2Jx")
      if (command === "tuple") {
        expect(yield* rows("root", "remove-dead", "b", "hunter2")).toEqual([{ removed: 0 }])
        expect((yield* weft("root", command, "remove-dead", collection, "_", '{"$weft":"redacted"}')).exitCode).toBe(1)
        expect(yield* rows("root", list, "b", "_", "--dead")).toMatchObject([{ value: valueOf("b") }])
        expect(yield* rows("root", list, "b", "--dead")).toEqual([])
      }
      for (const word of ["retry", "remove-dead"])
        expect((yield* weft("reader", command, word, collection)).exitCode).toBe(1)
      expect(yield* rows("root", "remove-dead", "--limit", "1")).toEqual([{ removed: 1 }])
      expect([yield* rows("root", "retry"), yield* size]).toEqual([[{ retried: 2 }], 2])
    })
  )
})

const backingOff = {
  items: DQueue.make("items", { value: Schema.Tuple([Schema.String]), redeliverAfter: (n) => (n < 5 ? 0 : "1 day") }),
  tuples: StoreTupleSpace.make("tuples", {
    tuple: Schema.Tuple([Schema.String]),
    redeliverAfter: (n) => (n < 5 ? 0 : "1 day")
  })
}

describe.each(Object.entries(kinds))("%s in backoff", (collection, { command, list }) => {
  const { items, tuples } = backingOff
  const fail = () => Effect.fail("503")
  const failOnce = Effect.flip(collection === "items" ? items.process(fail) : tuples.process([any], fail))
  const failing = (path: string) =>
    Effect.andThen(
      collection === "items" ? items.offer([path]) : tuples.out([path]),
      Effect.replicateEffect(failOnce, 5)
    )
  const test = (title: string, body: Effect.Effect<unknown, unknown, any>) => {
    const incident = Effect.all([permissions.set("reader", { read: [collection] }), failing("a"), failing("b"), body])
    // The cast is right, because `served` provides all that the tests need.
    it(title, () => run(Effect.provide(Effect.scoped(incident), served({ token, users })) as Effect.Effect<unknown>))
  }

  test(
    "the dashboard's problem links to their list, where only a writer ends the backoffs",
    Effect.gen(function* () {
      const [root, reader] = yield* Effect.all([loggedIn("root"), loggedIn("reader")])
      const { collections, problems } = yield* root["Admin.status"]()
      expect(problems.filter(({ kind }) => kind === "failing")).toMatchObject([
        { collection, list: "delayed", detail: expect.stringContaining(`weft ${command} retry-delayed ${collection}`) }
      ])
      const mayRetry = (all: typeof collections) =>
        all.flatMap(({ sections }) => sections.filter((each) => each.mayRetryDelayed).map(({ name }) => name))
      expect([mayRetry(collections), mayRetry((yield* reader["Admin.status"]()).collections)]).toEqual([
        ["delayed"],
        []
      ])
      const delayed = Effect.map(root["Admin.rows"]({ collection, section: "delayed" }), ({ rows }) => rows.length)
      expect(yield* Effect.flip(reader["Admin.retryDelayed"]({ collection }))).toMatchObject({
        reason: { _tag: "Denied" }
      })
      expect((yield* reader["Admin.countBackoffs"]({ collection })).count).toBe(2)
      expect([yield* delayed, yield* root["Admin.retryDelayed"]({ collection }), yield* delayed]).toEqual([2, 2, 0])
    })
  )

  test(
    "the command line lists them, and ends the backoffs",
    Effect.gen(function* () {
      const { port } = yield* serveApi(backingOff, yield* Backend, { token, users })
      const weft = runWeft({ WEFT_STORE: `weft://127.0.0.1:${port}`, WEFT_TOKEN: "root" })
      const rows = (word: string, ...args: ReadonlyArray<string>) =>
        Effect.map(
          Effect.promise(() => weft(command, word, collection, ...args, "--json")),
          ({ printed }) => printed.split("\n").flatMap((line) => (line ? [JSON.parse(line)] : []))
        )
      const rowOf = (path: string) => ({
        due: expect.stringMatching(/Z$/),
        deliveries: 5,
        failure: "503",
        value: [path]
      })
      expect(yield* rows(list, "--delayed")).toEqual([rowOf("a"), rowOf("b")])
      if (command === "tuple") expect(yield* rows(list, "b", "--delayed", "--limit", "1")).toEqual([rowOf("b")])
      expect([yield* rows("retry-delayed"), yield* rows(list, "--delayed")]).toEqual([[{ retried: 2 }], []])
    })
  )
})

it("--limit of weft tuple counts only the tuples that match the given fields", () =>
  run(
    Effect.gen(function* () {
      const space = StoreTupleSpace.make("many", { tuple: Schema.Tuple([Schema.String, Schema.Int]), maxDeliveries: 1 })
      const lease = (n: number) => Effect.andThen(space.out([n % 2 ? "odd" : "even", n]), space.takeLeased([any, n]))
      for (let n = 0; n < 8; n++) yield* Effect.scoped(lease(n))
      yield* withLongLease(Effect.forEach([300, 301, 302], lease))
      const { port } = yield* serveApi(api, yield* Backend, { token })
      const weft = runWeft({ WEFT_STORE: `weft://127.0.0.1:${port}`, WEFT_TOKEN: "root" })
      const rows = (word: string, ...args: ReadonlyArray<string>) =>
        Effect.map(
          Effect.promise(() => weft("tuple", word, "many", ...args, "--json")),
          ({ printed }) => printed.split("\n").flatMap((line) => (line ? [JSON.parse(line)] : []))
        )
      expect(yield* rows("read", "_", "7", "--dead", "--limit", "1")).toMatchObject([{ value: ["odd", 7] }])
      for (const n of [300, 301, 302])
        expect(yield* rows("read", "_", `${n}`, "--leased", "--limit", "1")).toMatchObject([
          { value: [expect.any(String), n] }
        ])
      expect(yield* rows("remove-dead", "odd", "7")).toEqual([{ removed: 1 }])
      expect(yield* rows("remove-dead", "odd", "7")).toEqual([{ removed: 0 }])
      expect(yield* rows("retry", "odd", "_", "--limit", "2")).toEqual([{ retried: 2 }])
      expect((yield* space.readAll([any, any])).map(([, n]) => n)).toEqual([1, 3])
      expect(yield* space.deadLetters()).toHaveLength(5)
      // An unreadable tuple may match or not. So it is listed, but `remove-dead` with fields doesn't remove it.
      const { dead } = SpaceStatus.keysOf("many")
      yield* Operation.make(Store, "damage", (tx) => {
        for (const { key, value } of tx.range({ start: dead, end: prefixEnd(dead), limit: 1 }))
          tx.set(key, new Value(withoutMetadata(value.bytes).slice(0, -2)))
      })
      expect(yield* rows("read", "none", "_", "--dead")).toMatchObject([{ unreadable: expect.any(String) }])
      expect(yield* rows("remove-dead", "_", "_")).toEqual([{ removed: 4 }])
      expect(yield* rows("remove-dead")).toEqual([{ removed: 1 }])
    }).pipe(Effect.scoped, Effect.provide(served({ token })))
  ))

it("a dead tuple that the dashboard retries without the application's Schema wakes a matching take", () =>
  run(
    Effect.gen(function* () {
      const Job = Schema.Literal("job")
      const tuple = Schema.Union([Schema.Tuple([Job]), Schema.Tuple([Job, Schema.FiniteFromString])])
      const space = StoreTupleSpace.make("coded", { tuple, maxDeliveries: 1 })
      yield* Effect.andThen(space.out(["job", 7]), Effect.scoped(space.takeLeased(["job", 7])))
      const taker = yield* Effect.forkScoped(space.take(["job", 7]))
      yield* until(Effect.map(space.interests, ({ length }) => length === 1))
      const admin = yield* client
      const dead = { collection: "coded", section: "dead" }
      const [row] = (yield* admin["Admin.rows"](dead)).rows
      expect(yield* admin["Admin.change"]({ ...dead, id: row!.id, action: "retry" })).toBe(true)
      expect(yield* Fiber.join(taker)).toEqual(["job", 7])
    }).pipe(Effect.scoped, Effect.provide(served()))
  ))

it("the dashboard counts and lists the available tuples of a space, without their secrets", () =>
  run(
    Effect.gen(function* () {
      const { tuples } = api
      yield* permissions.set("reader", { read: ["tuples"] })
      yield* Effect.forEach(["leased", "a", "b"], (path) => tuples.out(taskOf(path)))
      yield* withLongLease(tuples.takeLeased([any, any]))
      // No process removes this tuple, because it is written without a reminder of its expiry.
      yield* Operation.make(Store, "expire", (tx) => {
        const start = SpaceStatus.keysOf("tuples").tuples
        for (const { key, value } of tx.range({ start, end: prefixEnd(start), limit: 1 }))
          tx.set(key, withExpiry(value, 1))
      })
      const reader = yield* loggedIn("reader")
      const available = Effect.map(reader["Admin.status"](), ({ collections }) => collections[0]!.sections[0])
      expect(yield* available).toMatchObject({ name: "available", count: 1, hasMore: false })
      const { rows } = yield* reader["Admin.rows"]({ collection: "tuples", section: "available" })
      expect(rows).toMatchObject([{ fields: { tuple: ["b", expect.not.stringContaining("hunter2")] } }])
      yield* Tx.transact(Effect.replicateEffect(tuples.out(taskOf("c")), 1_000))
      expect(yield* available).toMatchObject({ hasMore: true })
    }).pipe(Effect.scoped, Effect.provide(served({ token, users })))
  ))

it("a read-only dashboard changes no dead letter of a space", () =>
  run(
    Effect.gen(function* () {
      yield* Effect.andThen(api.tuples.out(taskOf("a")), Effect.scoped(api.tuples.takeLeased([any, any])))
      const admin = yield* client
      const dead = { collection: "tuples", section: "dead" }
      const [row] = (yield* admin["Admin.rows"](dead)).rows
      const refusal = yield* Effect.flip(admin["Admin.change"]({ ...dead, id: row!.id, action: "remove" }))
      expect(refusal).toMatchObject({ reason: { _tag: "Denied" } })
      const [space] = yield* admin["Admin.collections"]({ names: ["tuples"] })
      expect(space!.sections.find(({ name }) => name === "dead")!.actions).toEqual([])
    }).pipe(Effect.scoped, Effect.provide(served({ readOnly: true })))
  ))

it("`retry` continues if its letters don't fit into one commit", () =>
  run(
    Effect.gen(function* () {
      const large = DQueue.make("large", { value: Schema.String, maxDeliveries: 1 })
      const { port } = yield* serveApi({}, yield* Backend, { token })
      yield* Effect.replicateEffect(large.offer("x".repeat(4_000)), 7)
      yield* Effect.replicateEffect(Effect.exit(large.process(() => Effect.fail("no"))), 7)
      const weft = runWeft({ WEFT_STORE: `weft://root@127.0.0.1:${port}` })
      const retried = (...args: Array<string>) =>
        Effect.promise(async () => (await weft("queue", "retry", "large", "--json", ...args)).printed)
      expect([yield* retried("--limit", "3"), yield* retried()]).toEqual(['{"retried":3}', '{"retried":4}'])
    }).pipe(Effect.provide(Layer.provideMerge(Store.layer(Layer.effect(Backend, Backend)), smallCommits)))
  ))

it("a bulk action retries more large dead letters than fit into one commit", () =>
  run(
    Effect.gen(function* () {
      const scans = DQueue.make("scans", { value: Schema.String, maxDeliveries: 1 })
      for (const name of "abcdefg")
        yield* Effect.andThen(scans.offer(name.repeat(5_000)), Effect.flip(scans.process(() => Effect.fail("503"))))
      const admin = yield* client
      expect(yield* admin["Admin.changeLetters"]({ collection: "scans", search: {}, action: "retry" })).toBe(7)
    }).pipe(Effect.scoped, Effect.provide(served({}, smallCommits)))
  ))
