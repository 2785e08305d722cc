/**
 * Tests what happens after the history of a store has changed, for each way in which it can change. The rule is in
 * docs/internals/HISTORY.md.
 *
 * ```ts
 * HistorySuite.suite("mine", { layer: () => layer({}) })
 * ```
 */
import { assert, describe, it } from "@effect/vitest"
import type * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import type { Backend } from "../src/backend/Backend.ts"
import * as Backup from "../src/backup/Backup.ts"
import * as Archive from "../src/collections/Archive.ts"
import * as DJobs from "../src/collections/DJobs.ts"
import * as DQueue from "../src/collections/DQueue.ts"
import * as DTopic from "../src/collections/DTopic.ts"
import * as Coordination from "../src/coordination/Coordination.ts"
import { prefixEnd } from "../src/core/keys/Key.ts"
import * as Operation from "../src/transaction/run/Operation.ts"
import { Store } from "../src/transaction/Store.ts"
import * as Tx from "../src/transaction/Tx.ts"

export interface Options {
  /** Returns a new, empty store. It must have `raiseEpoch`. */
  readonly layer: () => Layer.Layer<Backend, unknown>
}

type Step<A = unknown> = Effect.Effect<A, unknown, Store>

/** Remembers the state of a store. Returns the step that takes the store back to it. */
type Loss = Step<Step>

const allKeys = { start: "", end: prefixEnd("") }

const losses: Readonly<Record<string, Loss>> = {
  "lost commits": Effect.map(
    Operation.make(Store, "suite", (tx) => tx.range(allKeys)),
    (cells) =>
      Effect.andThen(
        Operation.make(Store, "suite", (tx) => {
          for (const { key } of tx.range(allKeys)) tx.delete(key)
          for (const { key, value } of cells) tx.set(key, value)
        }),
        Backup.raiseEpoch()
      )
  ),
  "a restore": Effect.map(Stream.runCollect(Backup.stream()), (chunks) =>
    Backup.restore(Stream.fromIterable(chunks), { replace: true })
  )
}

const mutex = Coordination.mutex("nightly")
const election = Coordination.election("leader")
const mails = DQueue.make("mails", { value: Schema.Int, redeliverAfter: () => 0 })
const payments = DJobs.make("payments", { value: Schema.Int })
const news = DTopic.make("news", { value: Schema.Int })

const nextTerm = election.lead(Effect.succeed)
const firstMessage = (from: DTopic.From) =>
  Effect.map(Stream.runCollect(Stream.take(news.messages({ from }), 1)), ([message]) => message!)

/** Each runs work while it holds something under a session. */
const holders: Readonly<Record<string, <A>(work: Step<A>) => Step<A>>> = {
  lock: (work) => mutex.withLock(work),
  leadership: (work) => election.lead(() => work),
  "queue item": (work) => mails.process(() => work),
  job: (work) => holdJob(work)
}

const holdJob = <A>(work: Step<A>): Step<A> =>
  Effect.suspend(() => {
    let result: A
    return Effect.map(
      payments.process(() => Effect.map(work, (value) => void (result = value))),
      () => result
    )
  })

type InProcess = <A, E>(self: Effect.Effect<A, E, Store>) => Effect.Effect<A, E>

/** Opens a store, and returns two processes on it. */
const twoProcesses = ({ layer }: Options) =>
  Effect.flatMap(Layer.build(layer()), (opened) => {
    const process = Effect.map(
      Effect.suspend(() => Layer.build(Store.layer(Layer.succeedContext(opened)))),
      (context: Context.Context<Store>): InProcess =>
        (self) =>
          Effect.provideContext(self, context)
    )
    return Effect.all([process, process])
  })

type Test = (title: string, body: (a: InProcess, b: InProcess) => Effect.Effect<void, unknown, Scope.Scope>) => void

/** Registers the tests with vitest. */
export const suite = (name: string, options: Options): void => {
  const testIn =
    (when: string): Test =>
    (title, body) =>
      it.live(
        `${when}: ${title}`,
        () => Effect.scoped(Effect.flatMap(twoProcesses(options), ([a, b]) => body(a, b))),
        120_000
      )
  describe(name, () => {
    for (const [kind, loss] of Object.entries(losses)) lossTests(testIn(`after ${kind}`), loss)
    epochTests(testIn("in a new epoch"))
    moveTests(testIn("after a move"), options)
  })
}

const lossTests = (test: Test, loss: Loss): void => {
  for (const [what, hold] of Object.entries(holders)) {
    test(`a ${what} whose release was lost is free again, although its process lives`, (a, b) =>
      Effect.gen(function* () {
        yield* a(Effect.andThen(mails.offer(1), payments.add(1)))
        yield* b(yield* a(hold(b(loss))))
        yield* b(hold(Effect.void))
      }))
  }

  test("tokens and terms rise, also if the same loss happens twice", (a, b) =>
    Effect.gen(function* () {
      yield* a(nextTerm)
      const goBack = yield* b(loss)
      for (let round = 0; round < 2; round++) {
        const before = yield* a(Effect.andThen(nextTerm, nextTerm))
        yield* b(goBack)
        const after = yield* b(nextTerm)
        assert.isAbove(after.token, before.token)
        assert.isAbove(after.number, before.number)
      }
    }))

  test("readers of a topic are told once", (a, b) =>
    Effect.gen(function* () {
      const take = Tx.transact((yield* a(news.subscribe("mailer"))).take)
      yield* a(news.publish(1))
      const goBack = yield* b(loss)
      yield* a(news.publish(2))
      const [kept, lost] = [yield* a(take), yield* a(take)]
      yield* b(Effect.andThen(goBack, news.publishAll([3, 4])))
      const next = yield* a(firstMessage(lost.position))
      const read = [
        next,
        ...(yield* a(Effect.all([firstMessage(next.position), firstMessage(kept.position), take, take])))
      ]
      assert.deepStrictEqual(
        read.map(({ hasMissed, value }) => `${value} ${hasMissed}`),
        ["3 true", "4 false", "3 true", "1 true", "3 false"]
      )
    }))
}

const epochTests = (test: Test): void =>
  test("a holder gets LockLost, and its work ends before that of the next holder begins", (a, b) =>
    Effect.gen(function* () {
      const events: Array<string> = []
      const isHeld = yield* Deferred.make<void>()
      const work = Effect.onInterrupt(Effect.andThen(Deferred.succeed(isHeld, undefined), Effect.never), () =>
        Effect.map(Effect.sleep(50), () => void events.push("ended"))
      )
      const holder = yield* Effect.forkChild(Effect.flip(a(mutex.withLock(work))))
      yield* Deferred.await(isHeld)
      const next = yield* Effect.forkChild(b(mutex.withLock(Effect.sync(() => events.push("began")))))
      yield* b(Backup.raiseEpoch())
      assert.strictEqual((yield* Fiber.join(holder)).reason._tag, "LockLost")
      yield* Fiber.join(next)
      assert.deepStrictEqual(events, ["ended", "began"])
    }))

const moveTests = (test: Test, options: Options): void =>
  test("tokens and terms rise, and a position of the old store is refused", (old) =>
    Effect.gen(function* () {
      for (let i = 0; i < 20; i++) yield* old(news.publish(i))
      const before = yield* old(nextTerm)
      const { position } = yield* old(firstMessage({ last: 1 }))
      const lines = yield* old(Stream.runCollect(Archive.export([news])))
      const [moved] = yield* twoProcesses(options)
      yield* moved(Stream.runDrain(Archive.import([news], Stream.fromIterable(lines))))
      const after = yield* moved(nextTerm)
      assert.isAbove(after.token, before.token)
      assert.isAbove(after.number, before.number)
      assert.strictEqual((yield* Effect.flip(moved(firstMessage(position)))).reason._tag, "InvalidInput")
    }))
