/**
 * Queues, jobs and bytes near the store's size limits: single items of the maximum size, and items that fit into a
 * commit one by one, but not all together.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as DBytes from "../../../src/data/collections/DBytes.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { atEveryMoment } from "../../support/internal/Interruptions.ts"
import { withShortResponses } from "../../support/internal/ShortResponses.ts"
import { removeSession, sessionId } from "../../support/locks/deadSessions.ts"
import { later } from "../../stm/support.ts"

const queue = DQueue.make("large", { value: Schema.String })
const count = 10
const limits = { requestBytes: 5_000 }

const smallValues = () => Store.layer(Layer.sync(Backend, () => MemoryBackend.make({ limits: { valueBytes: 5_000 } })))

it("an item of maximum size is requeued, although its handler's error is too large to store with it", () =>
  Effect.gen(function* () {
    yield* queue.offer("x".repeat(4_980))
    yield* Effect.ignore(queue.process(() => Effect.fail("y".repeat(400))))
    expect(yield* queue.size).toBe(1)
  }).pipe(Effect.provide(smallValues()), Effect.runPromise))

it("an item that a queue accepts can be processed, however large it is", () =>
  Effect.gen(function* () {
    const accepted: Array<number> = []
    for (let length = 4_980; length <= 5_000; length++) {
      const offered = yield* Effect.result(queue.offer("x".repeat(length)))
      if (offered._tag === "Failure") {
        expect(offered.failure.reason._tag).toBe("LimitExceeded")
        continue
      }
      accepted.push(length)
      expect((yield* queue.process(Effect.succeed)).length).toBe(length)
    }
    expect(accepted).toContain(4_990)
  }).pipe(Effect.provide(smallValues()), Effect.runPromise))

it("an item that a program cannot read does not block its queue, however large it is", () =>
  Effect.gen(function* () {
    const text = Schema.String
    const older = DQueue.make("versions", {
      value: Schema.Struct({ text, note: Schema.optional(Schema.String.check(Schema.isMaxLength(0))) })
    })
    const newer = DQueue.make("versions", { value: Schema.Struct({ text, note: Schema.optional(Schema.String) }) })
    yield* older.offer({ text: "first" })
    yield* older.take
    yield* newer.offer({ text: "x".repeat(4_950), note: "new" })
    yield* older.offer({ text: "second" })
    expect(yield* older.process(Effect.succeed)).toEqual({ text: "second" })
  }).pipe(Effect.provide(smallValues()), Effect.runPromise))

it("a job that is accepted can run and fail, however large it is", () =>
  Effect.gen(function* () {
    const jobs = DJobs.make("large jobs", { value: Schema.String, retry: Schedule.recurs(0) })
    const accepted: Array<number> = []
    for (const length of [100, 800, 1_000, 4_000, 4_700, 4_850, 4_950]) {
      const id = String(length)
      const added = yield* Effect.result(jobs.add("x".repeat(length), { id }))
      if (added._tag === "Failure") {
        expect(added.failure.reason._tag).toBe("LimitExceeded")
        continue
      }
      accepted.push(length)
      yield* Effect.ignore(jobs.process(() => Effect.fail("\0".repeat(500))))
      expect(Option.getOrThrow(yield* jobs.get(id)).state).toBe("dead")
    }
    expect(accepted).toContain(800)
  }).pipe(Effect.provide(smallValues()), Effect.runPromise))

it("dead jobs can be removed, however many failures they have together", () =>
  Effect.gen(function* () {
    const jobs = DJobs.make("dead jobs", { value: Schema.Int, retry: Schedule.recurs(7) })
    for (let i = 0; i < 12; i++) yield* jobs.add(i, { id: String(i).repeat(50) })
    yield* Effect.replicateEffect(Effect.flip(jobs.process(() => Effect.fail("y".repeat(100)))), 12 * 8)
    expect(yield* jobs.removeAll("dead")).toBe(12)
  }).pipe(
    Effect.provide([Store.layer(Layer.sync(Backend, () => MemoryBackend.make({ limits }))), Logger.layer([])]),
    Effect.runPromise
  ))

it("jobs that are due at the same time run, however large they are together", () =>
  Effect.gen(function* () {
    const jobs = DJobs.make("due jobs", { value: Schema.String })
    for (let i = 0; i < 40; i++) yield* jobs.add("x".repeat(300), { delay: 1 })
    yield* Effect.sleep(5)
    for (let i = 0; i < 40; i++) expect((yield* jobs.process(Effect.succeed)).length).toBe(300)
  }).pipe(
    Effect.provide(Store.layer(Layer.sync(Backend, () => withShortResponses(MemoryBackend.make({ limits }))))),
    Effect.runPromise
  ))

it("a DBytes can be truncated although its blocks are too many to delete in one commit", () =>
  Effect.gen(function* () {
    const bytes = DBytes.make("bytes")
    const block = 16 * 1024
    const blocks = Array.from({ length: 2_500 }, (_, i) => i)
    yield* Tx.transact(Effect.forEach(blocks, (i) => bytes.write(i * block, Uint8Array.of(i)), { discard: true }))
    expect((yield* Effect.flip(Tx.transact(bytes.resize(block + 1)))).reason._tag).toBe("LimitExceeded")
    yield* bytes.resize(block + 1)
    expect(yield* bytes.read({ from: block - 1 })).toEqual(Uint8Array.of(0, 1))
    yield* bytes.resize(3 * block)
    expect(yield* bytes.read({ from: 2 * block })).toEqual(new Uint8Array(block))
  }).pipe(
    Effect.provide(Store.layer(Layer.sync(Backend, () => MemoryBackend.make({ limits: { deleteRangeKeys: 1_100 } })))),
    Effect.runPromise
  ))

for (const isSync of [true, false]) {
  const name = isSync ? "in memory" : "with asynchronous responses"
  const layer = () =>
    Store.layer(
      Layer.sync(Backend, () => (isSync ? MemoryBackend.make({ limits }) : later(MemoryBackend.make({ limits }))))
    )

  it(`large items are processed by one fiber each, concurrently, ${name}`, () =>
    Effect.gen(function* () {
      let handled = 0
      const handler = () => Effect.sync(() => void handled++)
      const workers = Effect.forEach(Array.from({ length: count }), () => queue.process(handler), {
        concurrency: "unbounded"
      })
      const running = yield* Effect.forkChild(workers)
      yield* Effect.sleep(50)
      yield* Effect.forEach(Array.from({ length: count }), () => queue.offer("x".repeat(1_000)), {
        concurrency: "unbounded"
      })
      yield* Fiber.join(running)
      expect(handled).toBe(count)
    }).pipe(Effect.provide(layer()), Effect.runPromise))

  it(`large items are requeued if the process that handles them dies, ${name}`, () =>
    Effect.gen(function* () {
      for (let i = 0; i < count; i++) yield* queue.offer("x".repeat(1_000))
      let started = 0
      const handler = () =>
        Effect.andThen(
          Effect.sync(() => void started++),
          Effect.never
        )
      for (let i = 0; i < count; i++) {
        yield* Effect.forkChild(queue.process(handler))
        while (started <= i) yield* Effect.sleep(1)
      }
      expect(yield* removeSession(yield* sessionId)).toBe(true)
      expect(yield* queue.size).toBe(count)
    }).pipe(Effect.provide(layer()), Effect.runPromise))
}

it("large items are taken by concurrent fibers, even from a store with small responses", () =>
  Effect.gen(function* () {
    for (let i = 0; i < count; i++) yield* queue.offer("x".repeat(1_000))
    const takes = Array.from({ length: count }, () => queue.take)
    expect(yield* Effect.all(takes, { concurrency: "unbounded" })).toHaveLength(count)
    for (let i = 0; i < count; i++) yield* queue.offer("x".repeat(1_000))
    expect((yield* queue.pollUpTo(count)).length).toBeGreaterThan(0)
    expect((yield* queue.takeBetween(1, count)).length).toBeGreaterThan(0)
  }).pipe(
    Effect.provide(
      Store.layer(
        Layer.sync(Backend, () => withShortResponses(later(MemoryBackend.make({ limits: { requestBytes: 4_000 } }))))
      )
    ),
    Effect.runPromise
  ))

it("large items are requeued if their taker is interrupted", () =>
  Effect.gen(function* () {
    for (let i = 0; i < count; i++) yield* queue.offer("x".repeat(1_000))
    yield* atEveryMoment((forkInterrupted) =>
      Effect.gen(function* () {
        const exit = yield* Fiber.await(yield* forkInterrupted(queue.pollUpTo(count)))
        if (exit._tag === "Success") for (const item of exit.value) yield* queue.offer(item)
        // The items may be requeued in the background.
        while ((yield* queue.size) < count) yield* Effect.sleep(1)
        expect(yield* queue.size).toBe(count)
      })
    )
    expect((yield* Effect.flip(queue.takeN(count))).reason).toMatchObject({ limit: "requestBytes" })
  }).pipe(
    Effect.provide(Store.layer(Layer.sync(Backend, () => later(MemoryBackend.make({ limits }))))),
    Effect.runPromise
  ))

it("large items are requeued if a transaction that took them one by one is interrupted", () => {
  let onCommit = (): void => undefined
  const inner = later(MemoryBackend.make({ limits }))
  const commit = (requests: Parameters<typeof inner.commit>[0]) =>
    Effect.tap(inner.commit(requests), () =>
      Effect.andThen(
        Effect.sync(() => onCommit()),
        Effect.yieldNow
      )
    )
  return Effect.gen(function* () {
    for (let i = 0; i < count; i++) yield* queue.offer("x".repeat(1_000))
    const takeAll = Tx.transact(Effect.all(Array.from({ length: count }, () => queue.take)))
    const taker = yield* Effect.forkChild(takeAll)
    onCommit = () => taker.interruptUnsafe()
    expect((yield* Fiber.await(taker))._tag).toBe("Failure")
    expect(yield* queue.size).toBe(count)
    expect(yield* queue.pollUpTo(4)).toHaveLength(4)
  }).pipe(Effect.provide(Store.layer(Layer.sync(Backend, () => ({ ...inner, commit })))), Effect.runPromise)
})
