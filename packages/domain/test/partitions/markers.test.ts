/**
 * A start is the build of the `layer` of a `Partitions.Service`. The first start writes a marker into each store: its
 * set of partitions, their count, and its index. A process refuses a store with the wrong marker, at its start or
 * later. A store that is down fails immediately, and a silent one never responds. In simulated time.
 */
import { assert, describe, expect, it } from "vitest"
import { Clock, Context, Effect, Fiber, Layer, Option, Schema, type Scope, Stream } from "effect"
import { partitionMarker, restoreMarker } from "../../src/core/SystemKeys.ts"
import { fromCounter } from "../../src/core/values/Value.ts"
import { Changes, DCounter, DJobs, Partitions, Tx } from "../../src/index.ts"
import { messageOf, Servers, simulate, writesTo } from "./support.ts"

const visits = DCounter.make("visits", { partitionBy: "local" })
const jobs = DJobs.make("jobs", { value: Schema.Int })

const test = (name: string, body: (servers: Servers) => Effect.fn.Return<void, unknown, Scope.Scope>) =>
  it(name, () => simulate(Effect.gen(() => body(new Servers()))))

/** Starts and ends a process. Each letter names the store of a partition. */
const startOn = (servers: Servers, names: string) =>
  Effect.provide(Effect.void, servers.partitions(names.length, (index) => names[index]!).layer)

describe("a start", () => {
  test("refuses swapped stores even if partition 0 is right, and a store that is being restored", function* (servers) {
    yield* startOn(servers, "012")
    assert.include(yield* messageOf(startOn(servers, "021")), "Check the order")
    yield* servers.cells("1", (tx) => tx.set(restoreMarker, fromCounter(1)))
    const Shards = servers.partitions(3)
    const open = Effect.provide(Effect.void, Layer.provide(Shards.at(1), Shards.layer))
    assert.include(yield* messageOf(open), "being restored")
  })

  test("writes no marker if the store of a later partition has data", function* (servers) {
    yield* servers.in("x", visits.add(1))
    assert.include(yield* messageOf(startOn(servers, "01x")), "has data")
    yield* startOn(servers, "01")
  })

  test("validates the other stores while one partition is down, and fails if all are down", function* (servers) {
    yield* Effect.andThen(startOn(servers, "012"), startOn(servers, "abc"))
    servers.down.add("0")
    expect(yield* messageOf(startOn(servers, "01c"))).toMatchSnapshot()
    assert.include(yield* messageOf(startOn(servers, "01x")), "is down")
    servers.down.add("1").add("2")
    assert.include(yield* messageOf(startOn(servers, "012")), "is down")
  })

  test("fails for a store whose marker has another partition count", function* (servers) {
    yield* Effect.andThen(startOn(servers, "012"), startOn(servers, "ab"))
    assert.include(yield* messageOf(startOn(servers, "0b2")), "is one of 2 partitions")
  })

  /** A first process is killed before it marks the store "1". */
  const dieBeforeSecond = Effect.fnUntraced(function* (servers: Servers) {
    const { view } = servers.holding((request, name) => name === "1" && writesTo(partitionMarker, request))
    assert.isTrue(Option.isNone(yield* Effect.timeoutOption(startOn(view, "01"), "1 second")))
  })

  test("completes the markers of a first start that was killed, but only in empty stores", function* (servers) {
    yield* Effect.all([dieBeforeSecond(servers), startOn(servers, "ab"), servers.in("x", visits.add(1))])
    assert.include(yield* messageOf(startOn(servers, "0x")), "has data")
    expect(yield* messageOf(startOn(servers, "0b"))).toMatchSnapshot()
    yield* startOn(servers, "01")
  })

  test("waits for a silent partition that a killed first start has not marked", function* (servers) {
    const { view } = servers.holding((request, name) => name === "2" && writesTo(partitionMarker, request))
    yield* Effect.timeoutOption(startOn(view, "012"), "1 second")
    servers.silent.add("2")
    const start = yield* Effect.forkChild(startOn(servers, "012"))
    yield* Effect.sleep("10 seconds")
    assert.isUndefined(start.pollUnsafe())
    servers.silent.clear()
    yield* Fiber.join(start)
  })

  test("keeps waiting while slow partitions respond in turn, and so refuses a slow store of another set", function* (servers) {
    yield* Effect.andThen(startOn(servers, "01234"), startOn(servers, "abcde"))
    const backend = (index: number) =>
      Layer.unwrap(Effect.as(Effect.sleep([0, 0, 0, 1500, 2300][index]!), servers.layer("0123e"[index]!)))
    class Shards extends Partitions.Service<Shards>()("Shards", { count: 5, backend }) {}
    expect(yield* messageOf(Layer.build(Shards.layer))).toMatchSnapshot()
  })

  test("succeeds if a concurrent start marks partition 0 after this one found it empty", function* (servers) {
    const { proceed, hasStalled, view } = servers.holding((request) => writesTo(partitionMarker, request))
    const late = yield* Effect.forkChild(startOn(view, "01"))
    yield* Effect.all([hasStalled.await, startOn(servers, "01"), proceed.open, Fiber.join(late)])
    yield* startOn(servers, "01")
  })
})

describe.each(["all were up", "another was down", "it was down"])("a partition, if %s at the start,", (how) => {
  const open = Effect.fnUntraced(function* (servers: Servers) {
    yield* Effect.andThen(startOn(servers, "01"), startOn(servers, "ab"))
    if (how !== "all were up") servers.down.add(how === "it was down" ? "1" : "0")
    const Shards = servers.partitions(2)
    const process = yield* Layer.build(Shards.layer)
    servers.down.clear()
    const foreign = yield* servers.cells("b", (tx) => tx.get(partitionMarker)!)
    const swap = Effect.andThen(
      servers.cells("1", (tx) => tx.set(partitionMarker, foreign)),
      servers.failOver("1")
    )
    return { store: Effect.provideContext(Layer.build(Shards.at(1)), process), swap }
  })

  test("fails a running process's calls once its marker names another set", function* (servers) {
    const { store, swap } = yield* open(servers)
    const add = Effect.provideContext(visits.add(1), yield* store)
    yield* Effect.andThen(add, swap)
    expect(yield* messageOf(add)).toMatchSnapshot()
    expect(yield* messageOf(store)).toMatchSnapshot()
  })
})

describe("a partition that was down at the start", () => {
  class Request extends Context.Service<Request, string>()("Request") {}

  test("is refused if the store that comes up belongs to another set", function* (servers) {
    yield* Effect.andThen(startOn(servers, "01"), startOn(servers, "ab"))
    servers.down.add("b")
    const Shards = servers.partitions(2, (index) => "0b"[index]!)
    const process = yield* Layer.build(Shards.layer)
    servers.down.clear()
    expect(yield* messageOf(Effect.provideContext(Layer.build(Shards.at(1)), process))).toMatchSnapshot()
  })

  test("is opened and built once for all callers, without their services", function* (servers) {
    yield* startOn(servers, "01")
    const events: Array<string> = []
    const note = (what: string, index: number) =>
      Effect.flatMap(Effect.serviceOption(Request), (request) =>
        index === 1
          ? Effect.andThen(
              Effect.sleep(10),
              Effect.sync(() => events.push(Option.getOrElse(request, () => what)))
            )
          : Effect.void
      )
    const connection = (index: number) =>
      Layer.effectDiscard(Effect.acquireRelease(note("open", index), () => note("close", index)))
    class Shards extends Partitions.Service<Shards>()("Shards", {
      count: 2,
      backend: (index) => Layer.provide(servers.layer(`${index}`), connection(index)),
      layer: (index) => Layer.effectDiscard(note("build", index))
    }) {}
    servers.down.add("1")
    const process = yield* Layer.build(Shards.layer)
    assert.deepStrictEqual(events.splice(0), ["open", "close"])
    yield* Effect.sleep(30)
    events.length = 0
    servers.down.clear()
    const use = Effect.provide(Effect.void, Layer.fresh(Shards.at(1)))
    yield* Effect.provideContext(Effect.all([use, use], { concurrency: 2 }), Context.add(process, Request, "secret"))
    assert.deepStrictEqual(events, ["open", "build"])
  })

  test("is awaited by a merged stream and by a worker", function* (servers) {
    yield* Effect.andThen(startOn(servers, "01"), servers.in("1", jobs.add(1)))
    servers.down.add("1")
    const Shards = servers.partitions(2)
    const inProcess = Effect.provideContext(yield* Layer.build(Shards.layer))
    const ran: Array<number> = []
    yield* Effect.forkChild(inProcess(Shards.worker(jobs, (n) => Effect.sync(() => void ran.push(n)))))
    const merged = yield* Effect.forkChild(inProcess(Stream.runCollect(Shards.merge(Stream.fromEffect(visits.get)))))
    yield* Effect.sleep("1 second")
    servers.down.clear()
    yield* Effect.sleep("10 seconds")
    assert.deepStrictEqual([yield* Fiber.join(merged), ran], [[0, 0], [1]])
  })

  test("is awaited by `listen` on a merged stream, which then emits the partition's changes", function* (servers) {
    yield* startOn(servers, "01")
    servers.down.add("1")
    const Shards = servers.partitions(2)
    const inProcess = Effect.provideContext(yield* Layer.build(Shards.layer))
    const listening = yield* Effect.forkChild(inProcess(Changes.listen(Shards.merge(visits.changes()))))
    yield* Effect.sleep("1 second")
    assert.isUndefined(listening.pollUnsafe())
    servers.down.clear()
    const changes = yield* Fiber.join(listening)
    yield* servers.in("1", visits.add(7))
    assert.deepInclude(Option.getOrThrow(yield* Stream.runHead(changes)), { value: 7 })
  })
})

test("at shutdown, the Layers of all partitions close concurrently, and then all stores do", function* (servers) {
  const slow = () => Layer.effectDiscard(Effect.addFinalizer(() => Effect.sleep("1 minute")))
  const backend = (index: number) => Layer.provide(servers.layer(`${index}`), slow())
  class Shards extends Partitions.Service<Shards>()("Shards", { count: 3, backend, layer: slow }) {}
  const begin = yield* Effect.provide(Clock.currentTimeMillis, Shards.layer)
  assert.closeTo((yield* Clock.currentTimeMillis) - begin, 120_000, 1000)
})

test("a bad count is refused, and so is a worker with a bad concurrency or in a transaction", function* (servers) {
  for (const count of [0, 1.5, 1025]) assert.throws(() => servers.partitions(count), RangeError)
  const Shards = servers.partitions(1)
  const worker = (concurrency: number) => Shards.worker(jobs, () => Effect.void, { concurrency })
  const inProcess = Effect.provide(Layer.provideMerge(Shards.at(0), Shards.layer))
  assert.include(yield* messageOf(inProcess(worker(0))), "The concurrency of a worker")
  assert.include(String(yield* Effect.exit(inProcess(Tx.transact(worker(1))))), "A worker of partitions")
})
