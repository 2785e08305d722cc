/**
 * Follows each run-book of the guide with real servers, while a client writes to them. Its acknowledged writes must
 * survive, apart from the last ones before the loss of a majority.
 */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Redacted, Schedule, Schema } from "effect"
import { DSet, Store } from "@weft/domain"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { token } from "../support/machine.ts"
import { site } from "../support/runBook.ts"

const numbers = DSet.make("numbers", { value: Schema.Int })

/** A program that adds one number after the other. It opens its store once, and retries what fails. */
const writer = Effect.fnUntraced(function* (url: string) {
  const store = yield* Layer.build(Store.layer(RemoteStore.layer({ url, token: Redacted.make(token) })))
  const onStore = <A, E>(self: Effect.Effect<A, E, Store>) =>
    Effect.provide(self, store).pipe(
      Effect.tapError((error) => Effect.logInfo(String(error))),
      Effect.retry(Schedule.spaced(500))
    )
  const acknowledged: Array<number> = []
  const addNext = Effect.suspend(() => onStore(numbers.add(acknowledged.length))).pipe(
    Effect.map(() => acknowledged.push(acknowledged.length))
  )
  const fiber = yield* Effect.forkScoped(Effect.repeat(addNext, Schedule.spaced(100)))
  /** Waits for some more commits. */
  const continues = Effect.suspend(() => {
    const goal = acknowledged.length + 3
    const count = Effect.sync(() => acknowledged.length)
    return Effect.repeat(count, { until: (count) => count >= goal, schedule: Schedule.spaced(20) })
  })
  /** Stops writing, and returns the acknowledged numbers that the store lacks. */
  const missing = Effect.gen(function* () {
    yield* Fiber.interrupt(fiber)
    const stored = new Set(yield* onStore(numbers.values()))
    return acknowledged.filter((number) => !stored.has(number))
  })
  return { continues, missing }
})

const cluster = Effect.fnUntraced(function* (url = "weft://10.0.0.1,10.0.0.2,10.0.0.3") {
  const { follow, local, on } = yield* site
  yield* follow("Example cluster")
  const program = yield* writer(local(url))
  yield* program.continues
  const [a, b, c] = yield* Effect.all([on("a"), on("b"), on("c")])
  return { a, b, c, follow, local, program }
})

describe.skipIf(process.platform !== "linux")("run-books", { timeout: 400_000 }, () => {
  it.live("lost disk: replacing the node loses no acknowledged write", () =>
    Effect.gen(function* () {
      const { a, c, follow, program } = yield* cluster()
      yield* c.loseDisk
      yield* program.continues
      yield* follow("Lost disk")
      yield* a.loseDisk
      yield* program.continues
      assert.deepStrictEqual(yield* program.missing, [])
    }).pipe(Effect.scoped)
  )

  it.live("lost majority: recovery from the surviving node keeps the writes that it had", () =>
    Effect.gen(function* () {
      const { a, b, c, follow, local, program } = yield* cluster()
      const safe = yield* program.continues
      // A read at the survivor shows that it has those commits.
      yield* a.runUntil(local("weft status weft://10.0.0.1"), () => true)
      yield* Effect.all([b.loseDisk, c.loseDisk], { concurrency: 2 })
      yield* follow("Lost majority")
      yield* a.runUntil("weft member list", (output) => !output.includes("learner"))
      const recovered = yield* program.continues
      yield* a.loseDisk
      yield* program.continues
      const lost = (yield* program.missing).filter((number) => number < safe || number >= recovered - 2)
      assert.deepStrictEqual(lost, [])
    }).pipe(Effect.scoped)
  )

  it.live("new addresses: moving all nodes loses no acknowledged write", () =>
    Effect.gen(function* () {
      const { follow, program } = yield* cluster("weft://10.0.0.1,10.0.0.2,10.0.0.3,10.0.1.1,10.0.1.2,10.0.1.3")
      yield* follow("New addresses")
      yield* program.continues
      assert.deepStrictEqual(yield* program.missing, [])
    }).pipe(Effect.scoped)
  )
})
