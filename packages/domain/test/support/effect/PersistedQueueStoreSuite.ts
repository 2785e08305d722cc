/**
 * Tests for any implementation of Effect's `PersistedQueueStore`, which keeps the elements of a `PersistedQueue`. Each
 * test uses two processes, `a` and `b`, that share their data. Call `suite` in a test file of vitest:
 *
 * ```ts
 * PersistedQueueStoreSuite.suite("mine", { processes: Effect.all([Layer.build(first), Layer.build(second)]) })
 * ```
 */
import * as Deferred from "effect/Deferred"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as PersistedQueue from "effect/persistence/PersistedQueue"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import { assert, describe } from "@effect/vitest"
import { Lease } from "../../../src/data/sessions/SessionEnd.ts"
import { lawsFor, type Options } from "./lawsFor.ts"

type Store = PersistedQueue.PersistedQueueStore["Service"]

const open = <S extends Schema.Constraint>(store: Store, schema: S, name = "mails") =>
  PersistedQueue.make({ name, schema, maxAttempts: 3, retrySchedule: Schedule.spaced("10 seconds") }).pipe(
    Effect.provide(PersistedQueue.layer.pipe(Layer.provide(Layer.succeed(PersistedQueue.PersistedQueueStore, store))))
  )

/** Returns what a handler gets. */
const seen = (value: unknown, { attempts, id }: { readonly attempts: number; readonly id: string }) =>
  Effect.succeed({ value, attempts, id })

/** Whether a fiber still waits, after the store has had time to respond. */
const isWaiting = (fiber: Fiber.Fiber<unknown, unknown>) =>
  Effect.map(TestClock.withLive(Effect.sleep("50 millis")), () => fiber.pollUnsafe() === undefined)

/** Registers the tests with vitest. */
export const suite = (name: string, options: Options<PersistedQueue.PersistedQueueStore>): void => {
  describe(`${name} > PersistedQueueStore`, () => {
    // A jump of the test's clock could otherwise end a lease before its renewal, which counts as an attempt.
    const withLongLease = Effect.provideService(Lease, "365 days")
    const register = lawsFor(PersistedQueue.PersistedQueueStore, { processes: withLongLease(options.processes) })
    const law: Law = (title, run) => register(title, (a, b) => withLongLease(run(a, b)))
    deliveryLaws(law)
    retryLaws(law)
    idLaws(law)
  })
}

type Law = ReturnType<typeof lawsFor<PersistedQueue.PersistedQueueStore, Store>>

const deliveryLaws = (law: Law): void => {
  law("elements are taken in their order, each by one process", (a, b) =>
    Effect.gen(function* () {
      const [mine, yours] = [yield* open(a, Schema.Int), yield* open(b, Schema.Int)]
      yield* Effect.forEach([1, 2, 3], (n) => mine.offer(n))
      assert.strictEqual(yield* yours.take((n) => Effect.succeed(n)), 1)
      assert.strictEqual(yield* mine.take((n) => Effect.succeed(n)), 2)
      assert.strictEqual(yield* yours.take((n) => Effect.succeed(n)), 3)
      const rest = Array.from({ length: 60 }, (_, n) => n)
      const takes = rest.map((n) => (n % 2 === 0 ? mine : yours).take((n) => Effect.succeed(n)))
      const taking = yield* Effect.forkChild(Effect.all(takes, { concurrency: "unbounded" }))
      yield* Effect.forEach(rest, (n) => (n % 3 === 0 ? mine : yours).offer(n), { concurrency: "unbounded" })
      assert.deepStrictEqual(
        (yield* Fiber.join(taking)).sort((x, y) => x - y),
        rest
      )
    })
  )

  law("a delayed element is not taken before its time", (a, b) =>
    Effect.gen(function* () {
      const [mine, yours] = [yield* open(a, Schema.String), yield* open(b, Schema.String)]
      yield* mine.offer("later", { delay: "1 minute" })
      const taking = yield* Effect.forkChild(yours.take((text) => Effect.succeed(text)))
      assert.isTrue(yield* isWaiting(taking))
      yield* TestClock.adjust(59_000)
      assert.isTrue(yield* isWaiting(taking))
      yield* TestClock.adjust(1_000)
      assert.strictEqual(yield* Fiber.join(taking), "later")
    })
  )

  law("queues are separate, and an interrupted take has taken nothing", (a) =>
    Effect.gen(function* () {
      const [mails, prints] = [yield* open(a, Schema.String), yield* open(a, Schema.String, "prints")]
      const taking = yield* Effect.forkChild(mails.take(Effect.succeed))
      yield* prints.offer("print")
      assert.isTrue(yield* isWaiting(taking))
      yield* Fiber.interrupt(taking)
      yield* mails.offer("mail")
      assert.strictEqual(yield* mails.take((text) => Effect.succeed(text)), "mail")
    })
  )
}

const retryLaws = (law: Law): void => {
  law("a failed element is taken again after its backoff, until its attempts are used up", (a, b) =>
    Effect.gen(function* () {
      const [mine, yours] = [yield* open(a, Schema.String), yield* open(b, Schema.String)]
      const id = yield* mine.offer("bad")
      for (let attempts = 1; attempts <= 3; attempts++) {
        const failing = yours.take((_, got) => Effect.fail(got))
        const taking = yield* Effect.forkChild(Effect.flip(failing))
        if (attempts > 1) {
          assert.isTrue(yield* isWaiting(taking))
          yield* TestClock.adjust("10 seconds")
        }
        assert.deepStrictEqual(yield* Fiber.join(taking), { attempts, id })
      }
      yield* TestClock.adjust("1 minute")
      yield* mine.offer("good")
      assert.strictEqual(yield* yours.take((text) => Effect.succeed(text)), "good")
    })
  )

  law("an interrupted handler requeues its element, and this uses no attempt", (a, b) =>
    Effect.gen(function* () {
      const [mine, yours] = [yield* open(a, Schema.String), yield* open(b, Schema.String)]
      yield* mine.offer("first")
      yield* mine.offer("second")
      const isHeld = yield* Deferred.make<void>()
      const hold = Effect.andThen(Deferred.succeed(isHeld, undefined), Effect.never)
      const held = yield* Effect.forkChild(mine.take(() => hold))
      yield* Deferred.await(isHeld)
      assert.strictEqual((yield* yours.take(seen)).value, "second")
      yield* Fiber.interrupt(held)
      const { attempts, value } = yield* yours.take(seen)
      assert.deepStrictEqual([value, attempts], ["first", 1])
    })
  )

  law("an element that does not match the Schema is set aside, and the next one is taken", (a, b) =>
    Effect.gen(function* () {
      const [older, newer] = [yield* open(a, Schema.Unknown), yield* open(b, Schema.Int)]
      yield* older.offer("no number", { id: "one" })
      yield* older.offer(2)
      assert.strictEqual(yield* newer.take((n) => Effect.succeed(n)), 2)
      // Its id is free for whoever asks for that.
      yield* newer.offer(1, { id: "one", deduplicate: "untilExecuted" })
      assert.strictEqual(yield* newer.take((n) => Effect.succeed(n)), 1)
    })
  )
}

const idLaws = (law: Law): void => {
  law("an id is taken until its element is removed, or only until it is done", (a, b) =>
    Effect.gen(function* () {
      const [mine, yours] = [yield* open(a, Schema.Int), yield* open(b, Schema.Int)]
      const untilExecuted = { id: "x", deduplicate: "untilExecuted" } as const
      yield* mine.offer(1, { id: "x" })
      yield* yours.offer(2, untilExecuted)
      yield* yours.take((n) =>
        Effect.gen(function* () {
          assert.strictEqual(n, 1)
          yield* mine.offer(3, untilExecuted)
        })
      )
      yield* yours.offer(4, { id: "x" })
      yield* mine.offer(5)
      yield* mine.offer(6, untilExecuted)
      assert.strictEqual(yield* yours.take((n) => Effect.succeed(n)), 5)
      assert.strictEqual(yield* yours.take((n) => Effect.succeed(n)), 6)
    })
  )

  law("cleanup removes what was done long enough ago, and frees its id", (a, b) =>
    Effect.gen(function* () {
      const [mine, yours] = [yield* open(a, Schema.Int), yield* open(b, Schema.Int)]
      const age = Duration.minutes(1)
      yield* mine.offer(1, { id: "x" })
      yield* mine.take(() => Effect.void)
      yield* TestClock.adjust(Duration.toMillis(age) - 1)
      yield* b.cleanup({ timeToLive: age, failedTimeToLive: undefined })
      yield* yours.offer(2, { id: "x" })
      yield* TestClock.adjust(1)
      yield* b.cleanup({ timeToLive: age, failedTimeToLive: undefined })
      yield* yours.offer(3, { id: "x" })
      assert.strictEqual(yield* mine.take((n) => Effect.succeed(n)), 3)
    })
  )
}
