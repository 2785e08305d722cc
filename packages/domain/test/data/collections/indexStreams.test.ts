/**
 * Outside a transaction, the `stream` of an index must read all its pages at one version (a snapshot), or fail. The
 * exported suite tests its results.
 */
import { Array, Effect, Schema, type Scope, Stream } from "effect"
import { describe, expect, it } from "vitest"
import type { Backend } from "../../../src/backend/Backend.ts"
import { overloaded, unavailable } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DMap, Migrations, Tx } from "../../../src/index.ts"
import { firstLength } from "../../../src/stm/store/PageLength.ts"
import type { StoreOptions } from "../../../src/stm/store/Store.ts"
import { openProcess, remote } from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"

type Service = Backend["Service"]

const test = (name: string, body: () => Generator<Effect.Effect<any, any, Scope.Scope>, void, never>) =>
  it(name, () => new Sim().run(Effect.scoped(Effect.gen(body))))

const options = { key: Schema.Int, value: Schema.Int }
/** The entry 0 fills the first page, so all others are on the second. */
const keysOf = (_: number, key: number) => (key === 0 ? Array.range(1, firstLength) : [firstLength + key])
const map = DMap.indexed("map", { ...options, indexes: { n: { key: Schema.Int, of: keysOf } } })
/** The same map for the writer. Its `of` has different source text, so the index that it builds has another id. */
const builder = DMap.indexed("map", { ...options, indexes: { n: { key: Schema.Int, of: (n, key) => keysOf(n, key) } } })
const others = Array.makeBy(20, (i) => [i + 1, 0] as const)

const setUp = Effect.fnUntraced(function* (connect: (server: Service) => Service, storeOptions?: StoreOptions) {
  const server = MemoryBackend.make({ limits: { recentCommits: 64, batchRequests: 128 } })
  const reader = yield* openProcess(connect(server), { reportInterval: 0, ...storeOptions })
  const writer = yield* openProcess(server, { reportInterval: 0 })
  yield* writer.run(builder.setMany([[0, 0], ...others]))
  /** Returns the second page. `between` runs before the stream reads it. */
  const secondPage = (between: Effect.Effect<unknown, unknown>) => {
    const stream = Stream.mapEffect(map.by.n.stream(), (entry, i) => Effect.as(i === 0 ? between : Effect.void, entry))
    return reader.run(Stream.runCollect(Stream.drop(stream, firstLength)))
  }
  return { reader, secondPage, writer }
})

describe.for([
  ["in memory", (server: Service) => server],
  ["far away", (server: Service) => remote(server)]
] as const)("%s", ([, connect]) => {
  test("the stream keeps its snapshot while the log is truncated, and releases it at its end", function* () {
    const { reader, secondPage, writer } = yield* setUp(connect)
    const writes = Effect.forEach(Array.range(1, 300), (n) => Effect.delay(builder.set(1, n), 10))
    expect(yield* secondPage(writer.run(writes))).toEqual(others)
    expect(reader.engine.past.log.snapshots.size).toBe(0)
  })

  test("the stream includes an entry that expires after its start", function* () {
    const { secondPage, writer } = yield* setUp(connect)
    yield* writer.run(builder.setMany(others, { timeToLive: "1 minute" }))
    expect(yield* secondPage(Effect.sleep("2 minutes"))).toEqual(others)
  })

  test("the stream keeps its snapshot if a transaction pulls a later page", function* () {
    const { reader, writer } = yield* setUp(connect)
    const pull = yield* reader.run(Stream.toPull(map.by.n.stream()))
    yield* reader.run(pull)
    yield* writer.run(builder.set(1, 7))
    expect(yield* reader.run(Tx.transact(pull))).toEqual(others)
  })

  test("the stream fails with LimitExceeded at maxSnapshotBytes", function* () {
    const { secondPage, writer } = yield* setUp(connect, { maxSnapshotBytes: 500 })
    const error = yield* Effect.flip(secondPage(writer.run(builder.removeRange({ from: 1 }))))
    expect(error).toMatchObject({ reason: { _tag: "LimitExceeded", limit: "maxSnapshotBytes" } })
  })

  test("the stream keeps its snapshot if the store is reset", function* () {
    const { secondPage, writer } = yield* setUp(connect)
    expect(yield* secondPage(writer.run(Effect.andThen(Migrations.reset(), builder.set(1, 7))))).toEqual(others)
  })

  test("the stream fails with SnapshotLost if its index is replaced", function* () {
    const { reader, secondPage, writer } = yield* setUp(connect)
    const drop = writer.run(DMap.dropUnusedIndexes(DMap.make("map", options)))
    const error = yield* Effect.flip(secondPage(Effect.andThen(drop, reader.run(map.by.n.first()))))
    expect(error).toMatchObject({ reason: { code: "SnapshotLost" } })
  })
})

test("the stream continues at its snapshot after an outage", function* () {
  let failures = 0
  const failing = (server: Service): Service =>
    remote({
      ...server,
      read: (reads) => Effect.suspend(() => (failures-- > 0 ? Effect.fail(unavailable("Away")) : server.read(reads)))
    })
  const { secondPage, writer } = yield* setUp(failing)
  const outage = Effect.sync(() => (failures = 3))
  expect(yield* secondPage(Effect.andThen(writer.run(builder.clear), outage))).toEqual(others)
  expect(failures).toBeLessThan(0)
})

test("the stream fails if the store refuses the change subscription that its snapshot needs", function* () {
  const refusal = overloaded("Too many streams", { limit: "maxSubscriptions", max: 1 })
  const { secondPage, writer } = yield* setUp((server) => remote({ ...server, changes: () => Stream.fail(refusal) }))
  const page = Effect.timeout(secondPage(writer.run(builder.set(1, 7))), "1 minute")
  expect(yield* Effect.flip(page)).toBe(refusal)
})
