/**
 * `/metrics` and the dashboard must stay cheap on a store with many dropped or empty collections, and still find its
 * problems. They first probe a few cells of each collection (`survey`), to see whether it has pending work, only data,
 * or nothing.
 */
import { Array, Effect, Layer, Logger, Metric, Schema, Stream } from "effect"
import { expect, it } from "vitest"
import * as Weft from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { generationsKey } from "@weft/domain/core/commits/Generations"
import * as InboxCells from "@weft/domain/core/InboxCells"
import type { Key } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { droppedNames } from "@weft/domain/core/SystemKeys"
import { fromCounter, Value } from "@weft/domain/core/values/Value"
import { encodeString } from "@weft/domain/core/values/ValueCodec"
import { Operation } from "@weft/domain/unstable"
import { InspectCollections, InspectInbox } from "@weft/domain/internal"
import { storeError } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as StoreError from "@weft/domain/StoreError"
import * as FarStore from "@weft/domain/test/FarStore"
import { isFullScale } from "@weft/domain/testing/scale"
import * as Sim from "@weft/domain/testing/Sim"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { jobGauges } from "../../src/admin/jobGauges.ts"
import { survey } from "../../src/admin/manyCollections.ts"
import { problemGauges } from "../../src/admin/problemGauges.ts"
import { manyNames } from "../../src/admin/problems/names.ts"
import { checkStore, statusOf } from "../../src/admin/status.ts"
import { administrator, type Viewer } from "../../src/admin/Viewer.ts"
import { Access } from "../../src/auth/Access.ts"
import { problemLine } from "../../src/protocol/operators/problemLine.ts"
import { metricsWithoutKeys } from "../../src/monitoring/withoutKeys.ts"
import { scrape } from "../support/scrape.ts"

const { Archive, Backup, Catalog, Migrations, Store } = Weft
const { DCounter, DJobs, DList, DMap, DPriorityQueue, DQueue, DSet, DTopic } = Weft

type Server = Backend["Service"]
type Work<A = unknown> = Effect.Effect<A, unknown, Weft.Store>

const [key, value] = [Schema.Int, Schema.Int]
const noneLost = Effect.succeed({ queues: new Set<string>(), isDecided: true })

const on = <A>(server: Server, work: Work<A>) =>
  Effect.provide(work, Store.layer(Layer.succeed(Backend, server), { reportInterval: 0 }), { local: true })

const simulate = (name: string, body: (server: Server) => Generator<Effect.Effect<unknown, unknown>, void, never>) =>
  it(name, () =>
    Sim.make({ idleIterations: 1 }).run(
      Effect.provide(
        Effect.gen(() => body(MemoryBackend.make())),
        Logger.layer([])
      )
    )
  )

const problems = Effect.flatMap(Catalog.names, (names) => checkStore(administrator, names, [], noneLost)).pipe(
  Effect.map((found) => found.problems.map(problemLine))
)

const setCell = (cell: Key, content: Value) => Operation.make(Store, "test", (tx) => tx.set(cell, content))

const carts = (count: number) => Array.makeBy(count, (i) => `cart/${i}`)

const using =
  <C>(make: (name: string) => C, steps: (handle: C) => ReadonlyArray<Work>) =>
  (name: string): Work =>
    Effect.all(steps(make(name)))

/** Each uses a collection, and leaves it empty. */
const emptied = {
  lists: using(
    (name) => DList.make(name, { value }),
    (list) => [list.append(1), list.clear]
  ),
  queues: using(
    (name) => DQueue.make(name, { value, capacity: 100 }),
    (queue) => [queue.offer(1), queue.process(() => Effect.void)]
  ),
  "priority queues": using(
    (name) => DPriorityQueue.make(name, { value, first: "highest" }),
    (queue) => [queue.offer(1), queue.take]
  ),
  maps: using(
    (name) => DMap.indexed(name, { key, value, indexes: { same: { key, of: (n) => [n] } } }),
    (map) => [map.set(1, 1), map.remove(1)]
  ),
  "job queues": using(
    (name) => DJobs.make(name, { value, keepCompleted: "1 day" }),
    (jobs) => [jobs.add(1), jobs.pause, jobs.resume, jobs.hold("1 second"), jobs.process(() => Effect.void)]
  ),
  topics: using(
    (name) => DTopic.make(name, { value }),
    (topic) => [topic.subscribe("mail")]
  ),
  "tuple spaces": using(
    (name) => StoreTupleSpace.make(name, { tuple: Schema.Tuple([value]) }),
    (space) => [space.out([1]), space.take([1])]
  )
}

for (const [kind, use] of Object.entries(emptied))
  simulate(`/metrics and the dashboard make few store calls for many empty ${kind}`, function* (server) {
    const names = carts(isFullScale ? 2_000 : 60)
    yield* on(server, Effect.forEach(names, use))
    const { calls, isMeasured, named } = yield* scrape(server)
    expect([isMeasured, named("weft_problems")]).toEqual([true, []])
    expect(calls).toBeLessThanOrEqual(50)
    const completed = named("weft_jobs").filter(
      ({ attributes, value }) => attributes?.["state"] === "completed" && value === 1
    )
    expect(completed).toHaveLength(kind === "job queues" ? names.length : 0)

    let ofPage = 0
    const far = FarStore.remote(server, { there: Effect.sync(() => void ofPage++) })
    const listed = names.map((name) => ({ name }))
    const { collections, queues } = yield* on(far, statusOf(administrator, listed, [], noneLost))
    expect(ofPage).toBeLessThanOrEqual(30)
    expect([...collections, ...queues]).toHaveLength(names.length)
  })

simulate("/metrics reads no cell of a dropped collection", function* (server) {
  const names = carts(isFullScale ? 10_000 : 10)
  const uses = Object.values(emptied)
  yield* on(
    server,
    Effect.forEach(names, (name, i) => Effect.andThen(uses[i % uses.length]!(name), Migrations.drop(name)))
  )
  const { cells } = yield* scrape(server)
  expect(cells.filter((cell) => cell.includes("cart/"))).toEqual([])
  expect(cells.length).toBeLessThanOrEqual(100)
})

simulate("/metrics writes nothing to a named store, and gives up on one that hangs", function* (server) {
  const items = DQueue.make("items", { value })
  const codes = DMap.make("codes", { key, value, timeToLive: 1000 })
  const mails = DJobs.make("mails", { value })
  yield* on(server, Effect.all([items.offer(1, { timeToLive: 1000 }), codes.set(1, 1), mails.add(1, { delay: 1000 })]))
  yield* Effect.sleep("1 hour")
  const version = Effect.map(server.read({ keys: [], ranges: [] }), (reply) => reply.version)
  const before = yield* version
  const measure = Effect.fnUntraced(
    function* (backend: Server) {
      const named = { key: "@weft/Store/tasks", name: "tasks", store: yield* on(backend, Store) }
      const gauges = Effect.all([yield* jobGauges(named), yield* problemGauges(Effect.succeed([]), named)])
      // A cleanup would run in the background.
      return yield* Effect.tap(metricsWithoutKeys(Effect.asVoid(gauges)), Effect.sleep("1 minute"))
    },
    Effect.provideService(Backend, MemoryBackend.make()),
    // Other test files of this process may have left series of a queue with the same name.
    Effect.provideService(Metric.MetricRegistry, new Map())
  )
  const text = yield* Effect.scoped(measure(server))
  expect(text).toContain('weft_problems_measured{store="tasks"} 1')
  expect(text).not.toContain('collection="items"')
  expect(yield* version).toBe(before)
  const hanging = {
    ...FarStore.uncached(server),
    read: () => Effect.never,
    capabilities: { ...server.capabilities, followsMoves: true }
  }
  expect(yield* Effect.scoped(measure(hanging))).toContain('weft_problems_measured{store="tasks"} 0')
})

// The probes duplicate the key layout of each kind of collection. These tests fail if a layout changes.
const [list, counter] = [DList.make("it", { value }), DCounter.make("it")]
const [queue, jobs] = [DQueue.make("it", { value }), DJobs.make("it", { value })]
const space = StoreTupleSpace.make("it", { tuple: Schema.Tuple([value]) })
const forkAndWait = (work: Work) => Effect.andThen(Effect.forkChild(work), Effect.sleep(10))
const fail = () => Effect.fail("no")

const states: Record<"work" | "data" | "nothing", Record<string, ReadonlyArray<Work>>> = {
  work: {
    "a ready item": [queue.offer(1)],
    "an item with a priority": [DPriorityQueue.make("it", { value }).offer(1)],
    "a delayed item": [queue.offer(1, { delay: "1 day" })],
    "a message": [DTopic.make("it", { value }).publish(1)],
    "an item in flight": [queue.offer(1), forkAndWait(queue.process(() => Effect.never))],
    "a dead letter": [queue.offer(1), Effect.ignore(DQueue.make("it", { value, maxDeliveries: 1 }).process(fail))],
    "a tuple": [space.out([1])],
    "a tuple in flight": [
      space.out([1]),
      forkAndWait(Effect.scoped(Effect.andThen(space.takeLeased([1]), Effect.never)))
    ],
    "a job in the outbox": [jobs.pause, jobs.resume, setCell(encode(["it", null, "outbox", "to-1"]), fromCounter(1))],
    "a waiting job": [jobs.add(1)],
    "a delayed job": [jobs.add(1, { delay: "1 day" })],
    "an active job": [jobs.add(1), forkAndWait(jobs.process(() => Effect.never))],
    "a dead job": [jobs.add(1, { maxAttempts: 1 }), Effect.ignore(jobs.process(fail))],
    "a schedule": [jobs.repeat("nightly", "1 day", 1)],
    "a hold": [jobs.hold("1 day")],
    "a row of the inbox": [
      jobs.pause,
      jobs.resume,
      setCell(InboxCells.rowKey("it", "waiting", encode([1])), InboxCells.idValue())
    ],
    "a count without jobs": [jobs.pause, jobs.resume, setCell(encode(["it", null, "dead"]), fromCounter(1))],
    "a permit without a job": [
      jobs.pause,
      jobs.resume,
      setCell(encode(["it", null, "permit", "ada", 0]), fromCounter(1))
    ]
  },
  data: {
    "a list after an append": [list.append(1)],
    "a list after a prepend": [list.prepend(1)],
    "a counter": [counter.add(1)],
    "a set": [DSet.make("it", { value }).add(1)],
    "a map whose entries expire": [DMap.make("it", { key, value, timeToLive: "1 day" }).set(1, 1)]
  },
  nothing: { "an emptied list": [list.append(1), list.removeFirst] }
}

for (const [has, ofKind] of Object.entries(states))
  for (const [what, steps] of Object.entries(ofKind))
    simulate(`a probe finds ${has} in ${what}`, function* (server) {
      const [found] = yield* on(server, Effect.andThen(Effect.all(steps), survey(["it"])))
      expect(found!.calm?.isEmpty).toBe({ work: undefined, data: false, nothing: true }[has])
    })

const text = new Value(encodeString("no counter", 0))
const building = [{ id: 1, name: "same", version: 0, isUnique: false, state: "building" }]

const faults: ReadonlyArray<readonly [string, keyof typeof emptied, Work, RegExp]> = [
  ["a pause", "job queues", DJobs.make("it", { value }).pause, /it: paused/],
  ["a bad count", "job queues", setCell(encode(["it", null, "dead"]), text), /it: can't be read/],
  ["a corrupt end index", "lists", setCell(encode(["it", null, "end"]), text), /it: can't be read/],
  ["a corrupt revision", "lists", setCell(encode(["it"]), text), /it: can't be read/],
  ["a corrupt Schema history", "lists", setCell(encode([null, "schema", "it", "history"]), text), /it: can't be read/],
  ["a corrupt Schema", "lists", setCell(encode([null, "schema", "it", 1]), text), /it: can't be read/],
  ["a bad count", "queues", setCell(encode(["it", null, "taken"]), text), /it: can't be read/],
  ["a corrupt capacity", "queues", setCell(encode(["it", null, "capacity", null]), text), /it: can't be read/],
  ["a corrupt size", "maps", setCell(encode(["it", null, "size"]), text), /it: can't be read/],
  [
    "a build",
    "maps",
    setCell(generationsKey(encode(["it", null])), new Value(encodeString(JSON.stringify(building), 0))),
    /it: the build of index "same"/
  ],
  [
    "an unfinished drop",
    "lists",
    Effect.andThen(
      DList.make("it", { value }).appendAll(Array.range(1, 600)),
      Effect.flip(Migrations.drop("it", { onProgress: () => Effect.fail("killed") }))
    ),
    /is being dropped/
  ]
]

for (const [what, kind, cause, line] of faults)
  simulate(`${what} is reported as a problem among empty ${kind}`, function* (server) {
    yield* on(server, Effect.andThen(Effect.forEach(["a", "it", "z"], emptied[kind]), cause))
    expect(yield* on(server, problems)).toEqual([expect.stringMatching(line)])
  })

simulate("a cell that the store can't read does not hide other collections in its batch", function* (server) {
  yield* on(server, Effect.forEach(carts(9), emptied.lists))
  const corrupted = storeError(new StoreError.Corrupt({ message: "bad checksum" }))
  const read: Server["read"] = (request) =>
    request.keys.includes(encode(["cart/4", null, "end"])) ? Effect.fail(corrupted) : server.read(request)
  expect(yield* on(FarStore.remote({ ...server, read }), problems)).toEqual(["bad checksum · cart/4: can't be read"])
})

simulate("a measurement that runs out of time says so, and keeps the problems that it has found", function* (server) {
  const offerTo = (name: string) => DQueue.make(name, { value }).offer(1)
  yield* on(server, Effect.andThen(DJobs.make("a", { value }).pause, Effect.forEach(carts(400), offerTo)))
  const { named } = yield* scrape(server, { there: Effect.sleep(320) })
  expect(named("weft_problems_measured")[0]!.value).toBe(0)
  expect(named("weft_problems").map(({ attributes }) => attributes)).toMatchObject([
    { kind: "overdue", subject: "store" },
    { kind: "paused", collection: "a" }
  ])
})

simulate("very many dropped names are a warning, which export and import clear", function* (server) {
  const kept = DList.make("kept", { value })
  const useAndDrop = (name: string) => Effect.andThen(emptied.lists(name), Migrations.drop(name))
  yield* on(server, Effect.andThen(kept.append(1), setCell(droppedNames, fromCounter(manyNames - 2))))
  // A name counts once, however often it is dropped.
  yield* on(server, Effect.forEach(["a", "a", "a"], useAndDrop))
  expect(yield* on(server, problems)).toEqual([])
  yield* on(server, useAndDrop("b"))
  expect(yield* on(server, problems)).toEqual([expect.stringMatching(/remembers 10,000 dropped names.*weft export/)])

  const exported = Effect.flatMap(Catalog.list, (all) =>
    Stream.runCollect(Archive.export(all.flatMap((entry) => (entry.kind === "DList" ? [entry.handle] : []))))
  )
  const lines = Stream.fromArray(yield* on(server, exported))
  const imported = Effect.all([Stream.runDrain(Archive.import([kept], lines)), problems, kept.size])
  expect(yield* on(MemoryBackend.make(), imported)).toEqual([undefined, [], 1])
})

simulate("very many collections are a warning, and no call reads them all", function* (server) {
  const sizes: Array<number> = []
  const read: Server["read"] = (request) => {
    sizes.push(request.ranges.length)
    return server.read(request)
  }
  const { problems: found } = yield* on({ ...server, read }, checkStore(administrator, carts(manyNames), [], noneLost))
  expect(found.map(({ message }) => message)).toEqual(["The store has 10,000 collections"])
  expect(Math.max(...sizes)).toBe(4_000)
})

const reader: Viewer = { user: { name: "ada", permissions: { read: ["*"] } }, isReadOnly: false }

simulate("a queue's refused jobs are found even among very many other inboxes", function* (server) {
  const addRow = (name: string, state: InboxCells.State) =>
    setCell(InboxCells.rowKey(name, state, encode([1])), InboxCells.rowValue("{}"))
  yield* on(server, Effect.all([emptied["job queues"]("it"), addRow("it", "refused")]))
  yield* on(
    server,
    Effect.forEach(carts(InspectInbox.maxQueues), (name) => addRow(name, "waiting"))
  )
  const linesFor = (viewer: Viewer) =>
    Effect.map(on(server, checkStore(viewer, ["it"], [], noneLost)), (found) =>
      found.problems.map(problemLine).filter((line) => !line.includes("cart/"))
    )
  const refused = expect.stringContaining("it: has refused 1 job")
  expect(yield* linesFor(administrator)).toEqual([refused, expect.stringContaining("at least 200 queues")])
  expect(yield* linesFor(reader)).toEqual([refused])
})

simulate("only an administrator is told of a nearly full server, and of dropped names", function* (server) {
  const levelsAt = (viewer: Viewer, ...levels: ReadonlyArray<"error" | "warning">) => {
    const problems = Effect.succeed(levels.map((level) => ({ level, message: "It is nearly full" })))
    const limited = { ...server, capabilities: { ...server.capabilities, problems } }
    return Effect.map(on(limited, checkStore(viewer, [], [], noneLost)), (found) =>
      found.problems.map(({ level }) => level)
    )
  }
  const levels = [levelsAt(administrator), levelsAt(administrator, "error"), levelsAt(administrator, "warning")]
  expect(yield* Effect.all(levels)).toEqual([[], ["error"], ["warning"]])
  yield* on(server, setCell(droppedNames, fromCounter(manyNames)))
  expect(yield* levelsAt(reader, "error")).toEqual([])
})

simulate("a dropped name keeps its Schema numbers after a restore, and when the name is reused", function* (server) {
  yield* on(server, Effect.andThen(emptied.lists("cart"), Migrations.drop("cart")))
  const backup = yield* on(server, Stream.runCollect(Backup.stream()))
  const restored = MemoryBackend.make()
  yield* on(restored, Backup.restore(Stream.fromArray(backup)))
  expect(yield* on(restored, Effect.all([Catalog.names, InspectCollections.droppedNames]))).toEqual([[], 1])
  yield* on(restored, DQueue.make("cart", { value: Schema.String }).offer("tea"))
  expect(yield* on(restored, Catalog.list)).toMatchObject([{ name: "cart", kind: "DQueue" }])
  // The number of the list's Schema is still taken.
  const has = (prefix: string, number: number) =>
    restored.sync!.cell(encode([null, prefix, "cart", number])) !== undefined
  expect([has("schema", 1), has("schema", 2), has("freed", 1)]).toEqual([true, true, false])
})

it("only a user who may write can raise the count of dropped names, and only by one", () => {
  const mayAdd = (write: ReadonlyArray<string>, delta: number) =>
    new Access("ada", { read: ["*"], write }).forbiddenKey({
      reads: [],
      ranges: [],
      writes: [{ _tag: "Add", key: droppedNames, delta }]
    }) === undefined
  expect([mayAdd(["cart"], 1), mayAdd(["cart"], 2 ** 52), mayAdd([], 1)]).toEqual([true, false, false])
})
