/**
 * An idle process, which holds no lease and has nothing due, must set no timer and make no call to its store. This is
 * checked for each row of two tables: all operations that wait or stream (`outages/table.ts`), and all features
 * (`compose/features.ts`). A `Stage` is a simulated store that counts calls (`outages/stage.ts`).
 */
import { Effect, Latch, Layer, Record, Schema, type Scope } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, Partitions } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Collections } from "@weft/server"
import { features, withoutSockets } from "../compose/features.ts"
import { Stage } from "../outages/stage.ts"
import { numbers, type Row, table } from "../outages/table.ts"

/** Long enough for a worker to park, for its session to close, and for the last report. */
const untilIdle = Effect.sleep("3 minutes")

/** Messages, finished jobs and the like are due when they expire. No timer may be left after that. */
const expectNoTimer = Effect.fnUntraced(function* ({ sim }: Stage) {
  // A frequent periodic timer would make the long sleep below take forever, so this checks for one first.
  const { timersSet } = sim
  yield* Effect.sleep("1 minute")
  expect(sim.timersSet - timersSet).toBe(1)
  yield* Effect.sleep("100 days")
  // The time limit of the stage is a timer, too.
  expect(sim.timers).toBe(1)
})

const callsDuring = (stage: Stage, wait: Effect.Effect<void>) =>
  Effect.suspend(() => {
    const before = stage.calls
    return Effect.map(wait, () => stage.calls - before)
  })

const keepsItsPosition = "It keeps its place among the waiters, which the session holds."
const isPolling = "The row itself reads again and again."

/** The rows that never become idle, with the reason. */
const neverIdle: Record<string, string> = {
  "TupleSpace.take": keepsItsPosition,
  "TupleSpace.worker": keepsItsPosition,
  "TupleSpace.process": keepsItsPosition,
  "TupleSpace.takeLeased": keepsItsPosition,
  "Barrier.await": keepsItsPosition,
  "RangeReads.stream, of a map": isPolling,
  "RangeReads.stream, of an index": isPolling
}

/** Gives consumers the numbers 1 and 2, each followed by an idle period. They must see each number immediately. */
const idleTwice = Effect.fnUntraced(function* (stage: Stage, rows: Record<string, Row>, isRemote: boolean) {
  const api = Record.map(rows, ({ make }, name) => make(name))
  const forRows = (run: (row: Row, name: string) => Effect.Effect<unknown, unknown, Scope.Scope> | undefined) =>
    Effect.forEach(Object.entries(rows), ([name, row]) => run(row, name) ?? Effect.void)
  const other = yield* stage.healthy
  const process = yield* isRemote ? stage.client(api) : stage.local
  const handles: Record<string, unknown> = isRemote ? Collections.remote<{}>(api) : api
  yield* forRows(({ prepare }, name) => prepare && other.run(prepare(api[name])))
  const release = Latch.makeUnsafe()
  for (const n of numbers) yield* forRows(({ hold }, name) => hold && other.fork(hold(api[name], n, release.await)))
  yield* Effect.sleep(500)
  const seen = Record.map(rows, (): Array<number> => [])
  yield* forRows(({ consume }, name) =>
    process.fork(consume(handles[name], (n) => Effect.sync(() => seen[name]!.push(n))))
  )
  yield* Effect.delay(release.open, 500)
  for (const n of [1, 2]) {
    yield* forRows(({ produce }, name) => produce && other.fork(produce(api[name], n)))
    yield* Effect.sleep("2 seconds")
    const fed = Record.filter(seen, (_, name) => rows[name]!.produce !== undefined)
    expect(fed).toEqual(Record.map(fed, () => numbers.slice(0, n)))
    yield* untilIdle
    expect(yield* callsDuring(stage, Effect.sleep("1 minute"))).toBe(0)
  }
})

const idle = Record.mapKeys(
  Record.filter(table, (_, name) => !(name in neverIdle)),
  (name) => name.replaceAll(/\W+/g, "_")
)

describe("an idle wait or stream makes no call, and wakes promptly", () => {
  it.for(Object.entries(idle).filter(([, { isRemote }]) => !isRemote))("%s has no timer", ([name, row]) => {
    const stage = new Stage()
    return stage.run(Effect.andThen(idleTwice(stage, { [name]: row }, false), expectNoTimer(stage)), "1000 days")
  })

  // A client's connection always has timers that detect a silent server. They make an idle period costly to simulate,
  // so all rows share one.
  it("all rows together, in a client of a server", () => {
    const stage = new Stage()
    const served = Record.filter(idle, ({ isLocal }) => isLocal !== true)
    return stage.run(idleTwice(stage, served, true))
  })
})

it("an application that has used each feature makes no call, and has no timer once nothing is due", () => {
  const stage = new Stage()
  const application = Effect.gen(function* () {
    const context = yield* Layer.build(withoutSockets)
    // "Collections" needs a socket. The test of a server's client above covers it.
    for (const { before = Effect.void, call } of features.filter(({ name }) => name !== "Collections"))
      yield* Effect.provideContext(Effect.andThen(before, call), context)
    yield* untilIdle
    expect(yield* callsDuring(stage, Effect.sleep("10 minutes"))).toBe(0)
    yield* expectNoTimer(stage)
  })
  return stage.run(
    Effect.flatMap(stage.local, ({ run }) => run(application)),
    "1000 days"
  )
})

it("idle workers of a partitioned job queue have no timer", () => {
  class Shards extends Partitions.Service<Shards>()("Shards", { count: 2, backend: () => MemoryBackend.layer() }) {}
  const mails = DJobs.make("mails", { value: Schema.Int })
  const stage = new Stage()
  const program = Effect.gen(function* () {
    yield* Effect.forkScoped(Shards.worker(mails, () => Effect.void))
    yield* untilIdle
    yield* expectNoTimer(stage)
  })
  return stage.run(Effect.provide(program, Shards.layer), "1000 days")
})

it("a client is idle after declareSchedules, yet keeps its schedules when an old release declares others", () => {
  const mails = DJobs.make("mails", { value: Schema.Int })
  const stage = new Stage()
  const setOf = (id: string) => [[{ id, times: "1 day", value: 1 }], { name: "shop" }] as const
  const program = Effect.gen(function* () {
    const [old, client] = [yield* stage.healthy, yield* stage.client({ mails })]
    const declareOld = mails.declareSchedules(...setOf("old"))
    yield* old.run(Effect.scoped(declareOld))
    const declareNew = Collections.remote({ mails }).mails.declareSchedules(...setOf("new"))
    yield* client.fork(Effect.scoped(Effect.andThen(declareNew, Effect.never)))
    yield* Effect.sleep("1 minute")
    expect(yield* callsDuring(stage, Effect.sleep("1 minute"))).toBe(0)
    yield* old.run(Effect.scoped(Effect.andThen(declareOld, Effect.sleep("6 minutes"))))
    expect(yield* old.run(mails.schedules())).toMatchObject([{ id: "new" }])
  })
  return stage.run(program)
})
