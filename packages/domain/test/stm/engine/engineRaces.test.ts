/**
 * Races within the engine that random programs rarely hit. Each test forces one, in simulated time. A priority cell is
 * the cell by which a transaction requests priority over other processes.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Scheduler, type Scope } from "effect"
import { unavailable } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { Footprint, priorityPrefix } from "../../../src/core/commits/Footprint.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { Tx } from "../../../src/index.ts"
import { AsyncReader } from "../../../src/stm/reads/AsyncReader.ts"
import { attemptOf } from "../../../src/stm/run/runTransaction.ts"
import { openProcess, remote } from "../../support/FarStore.ts"
import * as Cells from "../../../testing/internal/Cells.ts"
import { Sim } from "../../../testing/Sim.ts"

const setUp = Effect.gen(function* () {
  const server = MemoryBackend.make()
  const far = remote(server)
  /** Each of the next reads first runs one effect of `beforeReads`, to delay or fail it. */
  const link = { reads: 0, beforeReads: [] as Array<Effect.Effect<void, StoreError>> }
  const read: typeof far.read = (request) => {
    link.reads++
    return Effect.andThen(link.beforeReads.shift() ?? Effect.void, far.read(request))
  }
  const other = yield* openProcess(server)
  yield* other.run(Effect.all([Cells.set("a", 0), Cells.set("b", 0)]))
  const priorityCells = Effect.map(
    Effect.sleep(20),
    () => server.sync!.range({ start: priorityPrefix, end: prefixEnd(priorityPrefix) }).length
  )
  return { ...(yield* openProcess({ ...far, read })), link, other, priorityCells }
})

const test = (
  name: string,
  body: (stage: Effect.Success<typeof setUp>) => Generator<Effect.Effect<any, any, Scope.Scope>, void, never>
) => it(name, () => new Sim().run(Effect.scoped(Effect.flatMap(setUp, (stage) => Effect.gen(() => body(stage))))))

const currentAttempt = Effect.map(Effect.fiber, (fiber) => attemptOf(fiber)!)

const strayRead = Effect.forkDetach(Effect.exit(Cells.get("b")), { startImmediately: true })

test("a read is not sent if its body has ended meanwhile", function* ({ link, run }) {
  yield* Fiber.join(yield* run(Tx.transact(strayRead)))
  assert.strictEqual(link.reads, 0)
})

test("a reply does not move the snapshot of a body that has ended", function* ({ link, run }) {
  const [attempt, stray] = yield* run(Tx.transact(Effect.all([currentAttempt, strayRead, Effect.sleep(1)])))
  yield* Fiber.join(stray)
  assert.deepStrictEqual([link.reads, attempt.snapshot.state], [1, "empty"])
})

test("a validation of the read set also covers what is read while it is in flight", function* ({
  engine,
  link,
  other,
  run
}) {
  const { reader } = engine
  assert(AsyncReader.is(reader))
  let attempts = 0
  const body = Effect.gen(function* () {
    if (++attempts > 1) return
    yield* Cells.get("a")
    link.beforeReads.push(Effect.sleep(20))
    const check = yield* Effect.forkChild(reader.check(yield* currentAttempt), { startImmediately: true })
    yield* Cells.get("b")
    yield* Fiber.join(check)
  })
  yield* Effect.forkChild(Effect.delay(other.run(Cells.set("b", 1)), 10))
  yield* run(Tx.transact(body))
  assert.strictEqual(attempts, 2)
})

test("enqueue reports a local conflict if the attempt has read from a commit that has just failed", function* ({
  engine,
  other,
  run
}) {
  const results: Array<unknown> = []
  const conflicting = Tx.transact(Effect.andThen(Cells.get("a"), (a) => (a === 0 ? Cells.set("b", 1) : Effect.void)))
  const reader = Effect.gen(function* () {
    if ((yield* Cells.get("b")) !== 1) return
    yield* Effect.sleep(10)
    results.push(engine.groupCommit!.enqueue(yield* currentAttempt, [], -1))
  })
  yield* Effect.all(
    [run(conflicting), Effect.delay(other.run(Cells.set("a", 1)), 1.5), Effect.delay(run(Tx.transact(reader)), 3)],
    { concurrency: "unbounded" }
  )
  assert.include(results[0], { local: true })
})

const allKeys = new Footprint()
allKeys.coverAll()

test("an interrupted wait for priority removes its priority cell", function* ({ engine, other, priorityCells }) {
  yield* other.engine.sharedPriority.acquire({}, allKeys)
  const waiting = yield* Effect.forkChild(engine.sharedPriority.acquire({}, allKeys))
  assert.strictEqual(yield* priorityCells, 2)
  yield* Fiber.interrupt(waiting)
  assert.strictEqual(yield* priorityCells, 1)
})

test("acquire removes its priority cell if reading the others fails", function* ({ engine, link, priorityCells, run }) {
  yield* Effect.andThen(run(Cells.set("a", 1)), Effect.sleep(10))
  link.beforeReads.push(Effect.fail(unavailable("away")))
  yield* Effect.flip(engine.sharedPriority.acquire({}, allKeys))
  assert.strictEqual(yield* priorityCells, 0)
})

test("interrupting a fiber that waits to be rescheduled removes its priority cell", function* ({
  engine,
  priorityCells
}) {
  let isHeld = false
  const holding: Scheduler.Scheduler = {
    executionMode: "async",
    shouldYield: () => isHeld,
    makeDispatcher: () => ({ scheduleTask: () => {}, flush: () => {} })
  }
  const acquire = Effect.provideService(engine.sharedPriority.acquire({}, allKeys), Scheduler.Scheduler, holding)
  const held = yield* Effect.forkChild(acquire, { startImmediately: true })
  isHeld = true
  assert.strictEqual(yield* priorityCells, 1)
  isHeld = false
  yield* Fiber.interrupt(held)
  assert.strictEqual(yield* priorityCells, 0)
})

test("acquiring priority on a closed store fails with Closed", function* ({ engine }) {
  yield* engine.close
  assert.strictEqual((yield* Effect.flip(engine.sharedPriority.acquire({}, allKeys))).reason._tag, "Closed")
})
