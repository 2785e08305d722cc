/**
 * The `MessageStorage` of `WeftCluster`: the order in which it delivers messages, and the reads that this costs. In
 * simulated time.
 */
import { Clock, Context, Effect, Layer, type Scope, Stream } from "effect"
import { type Message, MessageStorage, RunnerAddress, RunnerStorage, ShardId } from "effect/cluster"
import { expect, it } from "vitest"
import * as Archive from "../../src/admin/archive/Archive.ts"
import * as Backup from "../../src/admin/backup/Backup.ts"
import * as Catalog from "../../src/admin/Catalog.ts"
import type { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import * as WeftCluster from "../../src/effect/WeftCluster.ts"
import * as Prng from "../../testing/Prng.ts"
import { Sim } from "../../testing/Sim.ts"
import { World } from "../admin/move/World.ts"
import * as Make from "../support/effect/clusterMessages.ts"
import * as FarStore from "../support/FarStore.ts"

type Storage = MessageStorage.MessageStorage["Service"]
type Request = Message.OutgoingRequest<any>

const simulate = (title: string, body: () => Effect.fn.Return<void, unknown, Scope.Scope>) =>
  it(title, () => new Sim({ idleIterations: 1 }).run(Effect.scoped(Effect.gen(body))))

const times = <A>(length: number, make: (n: number) => A) => Array.from({ length }, (_, n) => make(n))
const shards = times(300, (n) => ShardId.make("default", n + 1))
const addressIn = (shard: number) => Make.addressOf(`entity ${shard}`, "Counter", shards[shard])
const runner = RunnerAddress.make("runner", 1)

const idsOf = (messages: ReadonlyArray<Message.Incoming<any> | Message.Outgoing<any>>) =>
  messages.map(({ envelope }) => `${envelope._tag} ${envelope.requestId}`)
const read = (storage: Storage, limit?: number, from = shards) =>
  Effect.map(storage.unprocessedMessages(from, { limit }), idsOf)
const saveAll = (storage: Storage, requests: ReadonlyArray<Request>) =>
  storage.withTransaction(Effect.forEach(requests, (request) => storage.saveRequest(request)))

const cluster = Effect.map(
  Effect.suspend(() => Layer.build(WeftCluster.layer())),
  (context) => ({
    storage: Context.get(context, MessageStorage.MessageStorage),
    locks: Context.get(context, RunnerStorage.RunnerStorage)
  })
)

/** Starts a process without a read cache. `costOf` counts what an effect reads. */
const start = Effect.fnUntraced(function* (server: Backend["Service"] = MemoryBackend.make()) {
  let cost = { cells: 0, ranges: 0 }
  const afterNextRead: Array<Effect.Effect<unknown, unknown>> = []
  const { run } = yield* FarStore.openProcess(
    FarStore.uncached({
      ...server,
      read: (request) =>
        Effect.tap(server.read(request), ({ cells, ranges }) => {
          cost.cells += cells.length + ranges.flat().length
          cost.ranges += ranges.length
          return Effect.orDie(Effect.all(afterNextRead.splice(0)))
        })
    })
  )
  const costOf = Effect.fnUntraced(function* <A, E>(self: Effect.Effect<A, E>) {
    cost = { cells: 0, ranges: 0 }
    yield* self
    return { ...cost }
  })
  const { locks, storage } = yield* run(cluster)
  yield* read(storage)
  return { storage, locks, server, costOf, afterNextRead }
})

const seed = Prng.chooseSeed()

simulate(`random histories deliver what Effect's storage in memory delivers (WEFT_SEED=${seed})`, function* () {
  const random = Prng.make(seed)
  const { storage: model } = Context.get(
    yield* Layer.build(MessageStorage.MemoryDriver.layer),
    MessageStorage.MemoryDriver
  )
  const { server, storage: sender } = yield* start()
  const { storage: owner } = yield* (yield* FarStore.openProcess(FarStore.remote(server))).run(cluster)
  // The model goes first and takes no time, so both see the same time.
  const compare = Effect.fnUntraced(function* <A, E>(storage: Storage, step: (on: Storage) => Effect.Effect<A, E>) {
    const expected = yield* step(model)
    expect(yield* step(storage)).toEqual(expected)
  })
  const requests: Array<Request> = []
  for (let round = 0; round < 25; round++) {
    const now = yield* Clock.currentTimeMillis
    const plain = Make.plain(0, addressIn(random.below(3)))
    const scheduled = times(random.below(40), (n) =>
      Make.keyed(n, `${round} ${n}`, addressIn(random.below(3)), now + random.between(-300, 600))
    )
    // The ids are out of order, as if the clocks of the senders differed.
    const batch = random.shuffle<Request>([plain, ...scheduled])
    requests.push(...batch)
    yield* compare(sender, (storage) => saveAll(storage, batch))

    const request = random.pick(requests)
    const exit = Make.exit(request, 0)
    yield* compare(owner, (storage) => storage.saveReply(exit))
    if (random.chance(0.5)) yield* compare(sender, (storage) => storage.clearReplies(request.envelope.requestId))
    else requests.splice(requests.indexOf(request), 1)

    const some = random.shuffle(shards.slice(0, 3)).slice(random.below(3))
    const options = { limit: random.pick([1, 10, 150]), addresses: random.chance(0.2) ? [addressIn(1)] : undefined }
    if (random.chance(0.3)) yield* compare(owner, (storage) => storage.resetShards(some))
    yield* compare(owner, (storage) => Effect.map(storage.unprocessedMessages(some, options), idsOf))
  }
  yield* Effect.sleep(600)
  yield* compare(owner, (storage) => read(storage))
})

simulate("a backlog keeps its order, also if its oldest messages were due last", function* () {
  const { costOf, storage } = yield* start()
  const now = yield* Clock.currentTimeMillis
  const requests = [...times(300, (n) => Make.keyed(n, `${n}`, undefined, now + 9_000 - n)), Make.plain(0)]
  yield* saveAll(storage, requests)
  yield* Effect.sleep(9_000)
  expect(yield* read(storage, 2)).toEqual(idsOf(requests.slice(0, 2)))
  expect((yield* costOf(read(storage, 1))).cells).toBeLessThan(140)
  expect((yield* costOf(read(storage, 1, [shards[7]!]))).cells, "another shard").toBeLessThan(70)
  expect(yield* read(storage)).toEqual(idsOf(requests.slice(3)))
})

for (const how of ["a move", "a restore", "an import"])
  simulate(`the order survives ${how}`, function* () {
    const world = new World()
    const inOld = yield* world.start("old")
    const { storage: old } = yield* inOld(cluster)
    // The old store has higher versions than a new one.
    for (const request of times(30, Make.plain)) yield* old.saveRequest(request)
    yield* old.clearAddress(Make.addressOf("a"))
    const now = yield* Clock.currentTimeMillis
    const [last, third, second] = [Make.plain(4), Make.plain(3), Make.plain(2)]
    const first = Make.keyed(1, "first", undefined, now + 1_000)
    for (const request of [first, second, third]) yield* saveAll(old, [request])
    if (how === "a move") yield* world.move("a", "b")
    const inNew = yield* world.start("new", { first: "b" })
    if (how === "a restore")
      yield* inNew(Backup.restore(Stream.fromIterable(yield* inOld(Stream.runCollect(Backup.stream())))))
    if (how === "an import") {
      const entries = yield* inOld(Catalog.list)
      const maps = entries.map(({ name }) => Catalog.forArchive(name, "DMap"))
      const lines = yield* inOld(Stream.runCollect(Archive.export(maps)))
      yield* inNew(Stream.runDrain(Archive.import(Catalog.ofExport(lines[0]!), Stream.fromIterable(lines))))
    }
    const { storage } = yield* inNew(cluster)
    yield* storage.saveRequest(last)
    yield* Effect.sleep(1_000)
    expect(yield* read(storage)).toEqual(idsOf([first, second, third, last]))
  })

simulate(
  "if a stream's chunk is acknowledged between two pages of a read, the request precedes the acknowledgement",
  function* () {
    const { afterNextRead, server, storage } = yield* start()
    const { storage: sender } = yield* start(server)
    const stream = Make.count(1)
    const chunk = Make.chunk(stream, 0)
    const acknowledgement = Make.acknowledgement(stream, chunk.reply.id)
    yield* saveAll(sender, [stream, ...times(70, Make.plain)])
    yield* storage.saveReply(chunk)
    yield* read(storage)
    afterNextRead.push(sender.saveEnvelope(acknowledgement))
    expect(yield* read(storage)).toEqual(idsOf([stream, acknowledgement]))
  }
)

simulate("a process whose clock is ahead does not make a scheduled message due for other processes", function* () {
  const { server, storage } = yield* start()
  const clock = yield* Clock.Clock
  const later = clock.currentTimeMillisUnsafe() + 9_000
  const [scheduled, plain] = [Make.keyed(1, "later", undefined, later), Make.plain(2)]
  yield* saveAll(storage, [scheduled, plain])
  const ahead: Clock.Clock = Object.create(clock, { currentTimeMillisUnsafe: { value: () => later } })
  const { run } = yield* FarStore.openProcess(server)
  const other = yield* Effect.provideService(run(cluster), Clock.Clock, ahead)
  expect(yield* read(other.storage, 1)).toEqual(idsOf([scheduled]))
  expect(yield* read(storage, 1)).toEqual(idsOf([plain]))
})

simulate("reading 300 shards costs two range reads, and messages that are not due add no cost", function* () {
  const { costOf, locks, storage } = yield* start()
  yield* locks.acquire(runner, shards)
  const costOfOne = () => Effect.andThen(storage.saveRequest(Make.plain(1)), costOf(read(storage)))
  const before = yield* costOfOne()
  expect(before.ranges).toBe(2)
  expect(before.cells).toBeLessThan(10)
  yield* storage.clearAddress(Make.addressOf("a"))
  const later = (yield* Clock.currentTimeMillis) + 9_000
  yield* saveAll(
    storage,
    times(20, (n) => Make.keyed(n, `${n}`, undefined, later))
  )
  expect(yield* costOfOne()).toEqual(before)
})

simulate("the messages of a shard that the runner does not hold don't use up the limit", function* () {
  const { locks, storage } = yield* start()
  yield* locks.acquire(runner, [shards[1]!])
  const requests = times(2, (n) => Make.plain(n, addressIn(n)))
  yield* saveAll(storage, requests)
  expect(yield* read(storage, 1)).toEqual(idsOf(requests.slice(1)))
})

simulate("senders to one entity don't conflict", function* () {
  const server = MemoryBackend.make()
  const senders = yield* Effect.all(times(4, () => start(server)))
  for (const { storage } of senders) yield* storage.saveRequest(Make.plain(0))
  const later = (yield* Clock.currentTimeMillis) + 9_000
  let attempts = 0
  const send = Effect.fnUntraced(function* (storage: Storage) {
    const n = attempts++
    yield* saveAll(storage, [Make.plain(n), Make.keyed(n, `${n}`, undefined, later)])
  })
  yield* Effect.forEach(senders, ({ storage }) => storage.withTransaction(send(storage)), { concurrency: "unbounded" })
  expect(attempts).toBe(senders.length)
})

simulate("deleted requests leave no cell behind", function* () {
  const { server, storage } = yield* start()
  const countCells = () =>
    server.sync!.range({ start: "", end: "\xff" }).filter(({ key }) => key.includes("cluster/")).length
  const use = Effect.gen(function* () {
    const [stream, later] = [Make.count(1), Make.keyed(1, "later", undefined, (yield* Clock.currentTimeMillis) + 9_000)]
    yield* saveAll(storage, [stream, later])
    const counts = []
    for (const chunk of times(2, (n) => Make.chunk(stream, n))) {
      yield* storage.saveReply(chunk)
      yield* storage.saveEnvelope(Make.acknowledgement(stream, chunk.reply.id))
      counts.push(countCells())
    }
    expect(counts[1], "a stream grows only by its chunks").toBe(counts[0]! + 1)
    yield* storage.clearAddress(Make.addressOf("a"))
    return countCells()
  })
  expect(yield* use).toBe(yield* use)
})

simulate("an entity can be cleared although one commit can't delete all its requests", function* () {
  const { storage } = yield* start(MemoryBackend.make({ limits: { requestWrites: 40 } }))
  for (const request of times(20, Make.plain)) yield* storage.saveRequest(request)
  yield* storage.clearAddress(Make.addressOf("a"))
  expect(yield* read(storage)).toEqual([])
})

simulate("releasing a shard reads only that shard", function* () {
  const { costOf, locks } = yield* start()
  yield* locks.acquire(runner, shards)
  const { cells, ranges } = yield* costOf(locks.release(runner, shards[0]!))
  expect(ranges).toBe(0)
  expect(cells).toBeLessThan(4)
  expect(yield* locks.refresh(runner, shards)).toEqual(shards.slice(1))
})
