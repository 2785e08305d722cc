/** Collections over RPC: dead letters, and values that the server cannot read. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import * as TestClock from "effect/testing/TestClock"
import { describe, expect, it } from "vitest"
import { DMap, DQueue, Store } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import { type Format, protocol, serve } from "../support/connection.ts"

const User = Schema.Struct({ name: Schema.String, age: Schema.BigInt })
const collections = {
  users: DMap.make("users", { key: Schema.Tuple([Schema.String, Schema.BigInt]), value: User }),
  inbox: DQueue.make("inbox", { value: Schema.Number })
}
const client = Collections.remote(collections)

/** Runs a client's effect against a server and its store. The clock is frozen, so no backoff ends. */
const connected = <A, E>(
  run: () => Effect.Effect<A, E, Collections.Remote | Store>,
  { format }: { readonly format?: Format } = {}
) =>
  Effect.gen(function* () {
    const port = yield* serve(Collections.rpcs(collections), Collections.layerHandlers(collections), format)
    const remote = Collections.layerRemote(collections).pipe(Layer.provide(protocol(port, format)))
    return yield* Effect.provide(run(), remote)
  }).pipe(Effect.provide(Layer.provideMerge(Store.layerMemory, TestClock.layer())), Effect.scoped, Effect.runPromise)

describe("delayed items and dead letters", () => {
  for (const format of ["ndjson", "binary"] as const) {
    it(`${format}: are listed, requeued and removed`, () =>
      connected(
        () =>
          Effect.gen(function* () {
            yield* client.inbox.offerAll([1, 2, 3])
            yield* client.inbox.offer(4, { delay: "1 hour" })
            const fails = Effect.exit(collections.inbox.process(() => Effect.fail("no")))
            yield* fails
            const delayed = yield* client.inbox.delayed()
            expect(delayed).toEqual(yield* collections.inbox.delayed())
            expect(delayed.map(({ failure, value }) => [Option.getOrThrow(value), failure])).toEqual([
              [1, "no"],
              [4, undefined]
            ])
            const hopeless = DQueue.make("inbox", { value: Schema.Number, maxDeliveries: 1 })
            yield* Effect.exit(hopeless.process(() => Effect.fail("never")))
            yield* Effect.exit(hopeless.process(() => Effect.fail("never")))
            const [two, three] = yield* client.inbox.deadLetters()
            expect(yield* client.inbox.deadLetters({ after: two!.stamp, limit: 5 })).toEqual([three])
            expect(yield* client.inbox.retryDeadLetters([three!.stamp])).toBe(1)
            expect(yield* client.inbox.removeDeadLetters()).toBe(1)
            expect(yield* client.inbox.take).toBe(3)
          }),
        { format }
      ))
  }
})

describe("a value that the server cannot read", () => {
  it("is a failure in `results`, which still returns the other values", () =>
    connected(() =>
      Effect.gen(function* () {
        const Newer = Schema.Struct({ ...User.fields, age: Schema.optionalKey(Schema.BigInt) })
        const newer = DMap.make("users", { key: Schema.Tuple([Schema.String, Schema.BigInt]), value: Newer })
        yield* client.users.set(["a", 1n], { name: "Ada", age: 36n })
        yield* newer.set(["b", 1n], { name: "Bob" })
        const [ada, bob] = yield* client.users.results()
        expect(ada).toEqual([["a", 1n], Result.succeed({ name: "Ada", age: 36n })])
        expect(bob![1]._tag === "Failure" && bob![1].failure.reason).toMatchObject({
          _tag: "Undecodable",
          newerSchema: 2
        })
      })
    ))
})
