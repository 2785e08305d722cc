/** Copies two stores, in simulated time, while a process counts in the first and then in the second. */
import { Clock, Effect, Fiber, Random, Stream } from "effect"
import { expect, it } from "vitest"
import { copyStore, endAtMoment } from "../../src/admin/backup/copyStore.ts"
import { Cut } from "../../src/application/Cut.ts"
import type { Backend } from "../../src/backend/Backend.ts"
import { DirectWriter } from "../../src/backend/DirectWriter.ts"
import { denied } from "../../src/backend/errors.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { priorityPrefix } from "../../src/core/commits/Footprint.ts"
import * as InboxCells from "../../src/core/InboxCells.ts"
import { keysWithin } from "../../src/core/keys/Key.ts"
import { encode } from "../../src/core/keys/KeyCodec.ts"
import { fromCounter, toCounter } from "../../src/core/values/Value.ts"
import { Store } from "../../src/index.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import { simulate } from "../partitions/support.ts"
import * as FarStore from "../support/FarStore.ts"
import { until } from "../support/until.ts"

type Service = Backend["Service"]
/** How the backup reaches the store with an index. */
type Connect = (server: Service, index: number) => Service

const key = encode(["count"])
const options = { reportInterval: 0 }
const jitter = Effect.flatMap(Random.nextIntBetween(3, 9), Effect.sleep)
const far: Connect = (server) => FarStore.remote(server, { there: jitter, back: jitter })
const readOnly: Connect = (server, i) => ({ ...far(server, i), commit: () => denied("Only reads are allowed") })

const setUp = Effect.sync(() => {
  const servers = [MemoryBackend.make(), MemoryBackend.make()]
  const state = { count: 0, longestWait: 0, holds: 0 }
  const holdsOf = (server: Service) => server.sync!.range(keysWithin(priorityPrefix)).length
  /** Counts in each store in turn. `writerOf` returns the function that sets the count of one. */
  const count = Effect.fnUntraced(function* (writerOf: WriterOf = throughEngine, indexes: Array<number> = [0, 1]) {
    const writers = yield* Effect.forEach(indexes, (i) => writerOf(FarStore.remote(servers[i]!)))
    const step = Effect.gen(function* () {
      const [start, next] = [yield* Clock.currentTimeMillis, ++state.count]
      for (const write of writers) yield* write(next)
      state.longestWait = Math.max(state.longestWait, (yield* Clock.currentTimeMillis) - start)
    })
    yield* Effect.forkScoped(Effect.forever(step))
    yield* Effect.sleep(50)
  })
  const copyAll = Effect.fnUntraced(function* (connect: Connect, maxPauseMillis: number) {
    const cut = new Cut(servers.length)
    yield* Effect.forkScoped(cut.find(maxPauseMillis))
    const copy = Effect.fnUntraced(function* (server: Service, i: number) {
      const { engine } = yield* FarStore.openProcess(connect(server, i), options)
      const ending = endAtMoment((buffer) => cut.join({ label: `store ${i}`, engine, buffer }))
      const frames = yield* Stream.runCollect(copyStore(engine.backend, ending))
      expect(frames.at(-1)!._tag).toBe("End")
      return frames.flatMap((frame) => (frame._tag === "Records" ? frame.records : []))
    })
    const copies = yield* Effect.forEach(servers, copy, { concurrency: 2 })
    const [first, second] = copies.map((all) =>
      toCounter(all.findLast((it) => it.key === key)?.value ?? fromCounter(0))!
    )
    return { copies, lead: first! - second!, whyNot: cut.whyNot }
  })
  const backUp = (connect = far, maxPauseMillis = 10_000) => Effect.scoped(copyAll(connect, maxPauseMillis))
  for (const server of servers) server.sync!.watch(() => void (state.holds += holdsOf(server)))
  return { backUp, count, isHeld: Effect.sync(() => servers.every(holdsOf)), servers, state }
})

type WriterOf = (backend: Service) => Effect.Effect<(count: number) => Effect.Effect<unknown, unknown>, unknown, any>

const throughEngine: WriterOf = (backend) =>
  Effect.map(
    FarStore.openProcess(backend, options),
    ({ run }) =>
      (count) =>
        run(Operation.make(Store, "count", (tx) => tx.set(key, fromCounter(count))))
  )

/** A writer that no priority holds, as a user of a server's raw store. */
const direct: WriterOf = (backend) =>
  Effect.map(
    DirectWriter.make(backend),
    (writer) => (count) =>
      writer.commit({ base: 0, reads: [], writes: [{ _tag: "Set", key, value: fromCounter(count) }] })
  )

const test = (
  name: string,
  body: (tools: Effect.Success<typeof setUp>) => Generator<Effect.Effect<any, any, any>, void>
) => it(name, () => simulate(Effect.flatMap(setUp, Effect.fnUntraced(body)) as Effect.Effect<void>))

test("a distant backup of busy stores is a cut, and writers wait for a few of its round trips", function* (it) {
  yield* it.count()
  for (let i = 0; i < 10; i++) {
    const { lead, whyNot } = yield* it.backUp()
    expect([whyNot, lead === 0 || lead === 1]).toEqual([undefined, true])
  }
  expect(it.state.holds).toBeGreaterThan(0)
  expect(it.state.longestWait).toBeLessThan(10 * 18)
})

test("a backup whose try outlasts the lease of a priority finds a cut", function* ({ backUp, count }) {
  yield* count((backend) => Effect.map(throughEngine(backend), (write) => (n) => Effect.delay(write(n), 50)))
  const slow = { there: Effect.sleep(250), back: Effect.sleep(250) }
  const { lead, whyNot } = yield* backUp((server) => FarStore.remote(server, slow))
  expect([whyNot, lead === 0 || lead === 1]).toEqual([undefined, true])
})

test("nobody is held if only one store is busy", function* ({ backUp, count, state }) {
  yield* count(throughEngine, [1])
  expect([(yield* backUp()).whyNot, state.holds]).toEqual([undefined, 0])
})

test("one store may refuse the hold", function* ({ backUp, count }) {
  yield* count()
  const { lead, whyNot } = yield* backUp((server, i) => (i === 0 ? readOnly : far)(server, i))
  expect([whyNot, lead === 0 || lead === 1]).toEqual([undefined, true])
})

test("if two stores refuse the hold, their copies are complete, but no cut", function* ({ backUp, count }) {
  yield* count()
  expect((yield* backUp(readOnly)).whyNot).toMatch(/may write.* store \d: Only reads/)
})

test("if some writers don't stop, the others wait no longer than the longest pause", function* (it) {
  yield* Effect.all([it.count(direct), it.count()])
  expect((yield* it.backUp(far, 2_500)).whyNot).toMatch(/within 2500 ms/)
  yield* Effect.sleep(100)
  expect(it.state.longestWait).toBeGreaterThan(2_000)
  expect(it.state.longestWait).toBeLessThan(2_550)
})

test("writers continue a second after the backup was killed", function* ({ backUp, count, isHeld, state }) {
  yield* count()
  let isKilled = false
  const there = Effect.suspend(() => (isKilled ? Effect.fail(denied("Killed")) : jitter))
  const backup = yield* Effect.forkChild(backUp((server) => FarStore.remote(server, { there, back: jitter })))
  yield* until(isHeld, { pause: Effect.sleep(1) })
  isKilled = true
  yield* Fiber.await(backup)
  expect(yield* isHeld).toBe(true)
  yield* Effect.sleep(3_000)
  expect(state.longestWait).toBeGreaterThan(900)
  expect(state.longestWait).toBeLessThan(2_500)
  expect(yield* isHeld).toBe(false)
})

test("a replica that lags does not pass for a quiet store", function* ({ backUp, count }) {
  yield* count()
  // It catches up only when it commits, and its stream of changes is as old.
  const lagging: Connect = (server) => {
    const near = FarStore.uncached(server, { there: jitter, back: jitter })
    let { version } = server.sync!
    const catchUp = Effect.sync(() => (version = server.sync!.version))
    return {
      ...near,
      capabilities: { ...near.capabilities, reads: "local" },
      commit: (requests) => Effect.tap(near.commit(requests), catchUp),
      read: (request) => Effect.map(near.read(request), (reply) => ({ ...reply, version })),
      changes: (request) =>
        Stream.tap(near.changes(request), (change) =>
          until(
            Effect.sync(() => change._tag === "Gap" || change.version <= version),
            { pause: Effect.sleep(1) }
          )
        )
    }
  }
  const { lead, whyNot } = yield* backUp(lagging)
  expect([whyNot, lead === 0 || lead === 1]).toEqual([undefined, true])
})

/** Adds this many rows to each inbox, one a millisecond. */
const addRows = Effect.fnUntraced(function* (count: number) {
  const rows = [0, 0]
  const add = (i: number) =>
    Effect.delay(
      Effect.sync(() => rows[i]!++),
      1
    )
  yield* Effect.forkScoped(Effect.replicateEffect(Effect.andThen(add(0), add(1)), count))
  return ((server, i) => {
    const entries = () =>
      Array.from({ length: rows[i]! }, (_, n) => ({
        key: InboxCells.rowKey("jobs", "waiting", encode([n])),
        cell: { value: fromCounter(n), version: 1 }
      }))
    const read: Service["read"] = (request) =>
      Effect.map(server.read(request), (reply) =>
        request.ranges[0]?.start === InboxCells.all.start ? { ...reply, ranges: [entries()] } : reply
      )
    return FarStore.uncached({ ...server, read }, { there: jitter, back: jitter })
  }) satisfies Connect
})

test("if SQL keeps adding rows, the backup soon lets the writers go on", function* ({ backUp, count, state }) {
  yield* count()
  expect((yield* backUp(yield* addRows(20_000))).whyNot).toMatch(/SQL kept adding jobs/)
  yield* Effect.sleep(100)
  expect(state.longestWait).toBeLessThan(1_000)
})

test("rows that SQL adds to the inboxes are part of the cut", function* ({ backUp }) {
  const { copies, whyNot } = yield* backUp(yield* addRows(100))
  const counts = copies.map((all) => all.filter(({ key }) => key.startsWith(InboxCells.all.start)).length)
  expect([whyNot, counts]).toEqual([undefined, [100, 100]])
})
