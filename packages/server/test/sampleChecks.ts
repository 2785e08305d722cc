/**
 * Checks that a store has what `sampleStore.ts` has written, and that the locks and items held by its dead process are
 * released.
 */
import { assert } from "@effect/vitest"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import { Archive, Tx } from "@weft/domain"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Sample from "./sampleStore.ts"

const checkContent = Effect.gen(function* () {
  const ada = ["ada", { email: "ada@example.org", age: 36 }] as const
  assert.deepEqual(yield* Sample.users.by.email.entries({ equals: "ada@example.org" }), [ada])
  assert.deepEqual((yield* Sample.users.by.age.entries())[1], ada)
  assert.deepEqual(yield* Sample.tags.values(), ["a", "b"])
  assert.deepEqual(yield* Sample.songs.values(), ["one", "two", "three"])
  assert.equal(yield* Sample.visits.addAndGet(1), 42)
  assert.equal(yield* Sample.title.get, "Desk")
  assert.deepEqual(yield* Sample.profile.get, { name: "", born: new Date(1_000) })
  assert.deepEqual(yield* Sample.settings.get, { theme: { dark: false, size: 14 } })
  assert.deepEqual([...(yield* Sample.picture.read())], [1, 2, 3])
  assert.equal((yield* Tx.transact((yield* Sample.news.subscribe("reader")).take)).value, "second")
  assert.deepEqual(yield* Sample.alarms.takeN(2), ["fire", "smoke"])
  assert.deepEqual(yield* (yield* Sample.results).get(Sample.prompt), { answer: 42 })
  const [done] = yield* Sample.tasks.list("completed")
  assert.deepEqual([done?.value, done?.result], [Option.some(6), Option.some(42)])
})

/** The time to live of this letter is over. */
const checkDeadLetter = Effect.gen(function* () {
  const lines = yield* Stream.runCollect(Archive.export([Sample.letters]))
  assert.include(lines.join(""), '"isDead":true')
  assert.equal(yield* Sample.letters.retryDeadLetters(), 1)
  assert.deepEqual(yield* Sample.letters.poll, Option.some("hello"))
})

/** Waits until everything that the dead process held is released. */
const checkReleased = Effect.gen(function* () {
  for (const lock of [Sample.reports, Sample.nightly, Sample.calls]) yield* lock.withLock(Effect.void)
  assert.deepEqual(yield* Sample.orders.takeN(3), [1, 2, 3])
  assert.deepEqual(yield* Sample.space.take(["task", 1]), ["task", 1])
  assert.deepEqual(yield* Sample.space.take(["task", any]), ["task", 2])
  assert.equal(yield* Sample.tasks.process((n) => Effect.succeed(n)), 7)
})

export const checkSample = Effect.all([checkContent, checkDeadLetter, checkReleased], { discard: true })
