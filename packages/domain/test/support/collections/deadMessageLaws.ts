/** Tests for the `retry` of a subscription's worker, and for its dead letters. `test/topics` has crashes and backoffs. */
import { strict as assert } from "node:assert"
import { Deferred, Effect, Fiber, Option, Schedule, Schema, Stream } from "effect"
import * as Archive from "../../../src/admin/archive/Archive.ts"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import { keysWithin } from "../../../src/core/keys/Key.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import * as DTopic from "../../../src/data/collections/topic/DTopic.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { ofKind } from "../schemas/schemaKinds.ts"
import type { Law } from "./concurrentLaws.ts"

/** Makes a dead letter of a subscription's next message, as its worker would. Unlike that, it can join a transaction. */
export const giveUp = <R>(topic: DTopic.DTopic<any, R>, name: string): Effect.Effect<void, unknown, R> => {
  const { next, record } = (topic as any).subscription(name)
  return Effect.flatMap(next, ({ message }: any) =>
    Effect.asVoid(record(message.position, { _tag: "Dead", deliveries: 1, error: "no" }))
  ) as Effect.Effect<void, unknown, R>
}

/** Runs a worker until it has handled the message 0. It fails for negative ones. Returns `value#deliveries` of each call. */
const workUntilZero = Effect.fnUntraced(function* (subscription: DTopic.Subscription<number>, retries: number) {
  const [seen, done] = [[] as Array<string>, yield* Deferred.make<void>()]
  const worker = subscription.worker(
    ({ value }, { deliveries }) => {
      seen.push(`${value}#${deliveries}`)
      return value < 0 ? Effect.fail(`no ${value}`) : value === 0 ? Deferred.succeed(done, undefined) : Effect.void
    },
    { retry: Schedule.recurs(retries) }
  )
  const fiber = yield* Effect.forkChild(worker)
  yield* Effect.andThen(Effect.raceFirst(Deferred.await(done), Fiber.join(fiber)), Fiber.interrupt(fiber))
  return seen
})

const deadOf = <A>({ deadLetters }: DTopic.Subscription<A>) =>
  Effect.map(deadLetters(), (all) => all.map((it) => [Option.getOrThrow(it.value), it.deliveries, it.failure]))

const takeValues = <A>({ take }: DTopic.Subscription<A>, count: number) =>
  Effect.replicateEffect(
    Effect.map(Tx.transact(take), ({ value }) => value),
    count
  )

const cellsOf = (name: string) =>
  Operation.make(Store, "cells", (tx) =>
    [encode([name, false]), encode([name, null, "deliveries"])].flatMap((prefix) => tx.range(keysWithin(prefix)))
  )

/** The subscription "a" has the dead letter -2, the retried letter -1, and the unread message 1. "b" has read nothing. */
const withLetters = Effect.fnUntraced(function* (name: string) {
  const topic = DTopic.make(name, { value: Schema.Int })
  const [a, b] = [yield* topic.subscribe("a"), yield* topic.subscribe("b")]
  yield* topic.publishAll([-1, -2, 0])
  yield* workUntilZero(a, 1)
  yield* Effect.andThen(a.retryDeadLetters(1), topic.publish(1))
  return { topic, a, b }
})

/** These take any kind of Schema. */
export const deadMessageLaws: ReadonlyArray<Law> = [
  {
    name: "subscription: a message is a dead letter when its schedule ends, and its retry reaches only that subscription",
    run: Effect.gen(function* () {
      const topic = DTopic.make("dead-messages", { value: ofKind(Schema.Int) })
      const [billing, other] = [yield* topic.subscribe("billing"), yield* topic.subscribe("other")]
      yield* topic.publishAll([1, -1, 2, -2, 0])
      const seen = ["1#1", "-1#1", "-1#2", "-1#3", "2#1", "-2#1", "-2#2", "-2#3", "0#1"]
      assert.deepEqual(yield* workUntilZero(billing, 2), seen)
      assert.deepEqual(yield* takeValues(other, 5), [1, -1, 2, -2, 0])
      yield* topic.trim({ last: 0 })
      assert.deepEqual(yield* deadOf(billing), [
        [-1, 3, "no -1"],
        [-2, 3, "no -2"]
      ])
      assert.deepEqual(yield* deadOf(other), [])
      const [first] = yield* billing.deadLetters({ limit: 1 })
      const [second] = yield* billing.deadLetters({ after: first!.stamp })
      yield* topic.publishAll([3, 0])
      assert.equal(yield* other.retryDeadLetters([second!.stamp]), 0)
      assert.equal(yield* billing.retryDeadLetters([second!.stamp]), 1)
      assert.deepEqual(yield* workUntilZero(billing, 0), ["-2#1", "3#1", "0#1"])
      assert.deepEqual(yield* takeValues(other, 2), [3, 0])
      assert.equal(yield* billing.removeDeadLetters(1), 1)
      assert.deepEqual(yield* deadOf(billing), [[-2, 1, "no -2"]])
    })
  },
  {
    name: "subscription: take and process get retried letters once, oldest first, and leave no cell behind",
    run: Effect.gen(function* () {
      const topic = DTopic.make("retried-messages", { value: ofKind(Schema.Int) })
      const reader = yield* topic.subscribe("reader")
      yield* Effect.all([topic.publishAll([-1, -2, -3, 0]), workUntilZero(reader, 1), topic.publish(1)])
      assert.equal(yield* reader.retryDeadLetters(), 3)
      assert.equal(yield* Effect.flip(reader.process(({ value }) => Effect.fail(value))), -1)
      assert.equal(yield* reader.process(({ value }) => Effect.succeed(value)), -1)
      assert.deepEqual(yield* takeValues(reader, 3), [-2, -3, 1])
      assert.equal((yield* cellsOf(topic.name)).length, 1)
    })
  }
]

export const storedLetterLaws: ReadonlyArray<Law> = [
  {
    name: "subscription: its letters survive an export",
    run: Effect.gen(function* () {
      const { a, b, topic } = yield* withLetters("exported-letters")
      const exported = Stream.mkString(Archive.export([topic]))
      const text = yield* exported
      yield* Effect.andThen(takeValues(a, 2), a.removeDeadLetters())
      yield* Stream.runDrain(Archive.import([topic], Stream.succeed(text), { replace: true }))
      assert.equal(yield* exported, text)
      assert.deepEqual(yield* deadOf(a), [[-2, 2, "no -2"]])
      assert.deepEqual(yield* takeValues(a, 1), [-1])
      yield* a.retryDeadLetters()
      assert.deepEqual(yield* takeValues(a, 2), [-2, 1])
      assert.deepEqual(yield* takeValues(b, 4), [-1, -2, 0, 1])
    })
  },
  {
    name: "subscription: a migration converts its letters, also in a topic without messages",
    run: Effect.gen(function* () {
      const { topic } = yield* withLetters("migrated-letters")
      yield* topic.trim({ last: 0 })
      const migrations = [Migrations.migration(Schema.Int, (n) => `<${n}>`)]
      const { rewritten } = yield* Migrations.migrate(DTopic.make(topic.name, { value: Schema.String, migrations }))
      assert.equal(rewritten, 2)
      const a = yield* DTopic.make(topic.name, { value: Schema.String }).subscribe("a")
      assert.deepEqual([yield* deadOf(a), yield* takeValues(a, 1)], [[["<-2>", 2, "no -2"]], ["<-1>"]])
    })
  },
  {
    name: "subscription: its letters go with it, and with its topic",
    run: Effect.gen(function* () {
      const { a, b, topic } = yield* withLetters("removed-letters")
      yield* topic.publishAll(Array.from({ length: 300 }, (_, i) => i))
      yield* Tx.transact(Effect.replicateEffect(giveUp(topic, "b"), 300))
      yield* Effect.andThen(a.remove, b.remove)
      assert.deepEqual(yield* cellsOf(topic.name), [])
      for (const call of [a.deadLetters(), a.retryDeadLetters(), a.removeDeadLetters()])
        assert.equal((yield* Effect.flip(Effect.asVoid<unknown, any, Store>(call))).reason._tag, "InvalidInput")
      yield* Migrations.drop((yield* withLetters("dropped-letters")).topic)
      assert.deepEqual(yield* cellsOf("dropped-letters"), [])
    })
  }
]
