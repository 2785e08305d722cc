/** Tests that apply only to tuple spaces in a store, which several processes share. */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Option, Schema, Stream } from "effect"
import { Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { checkExpiry, type Hold, undone } from "@weft/domain/test/collections/expiryLaws"
import { staysIdle } from "@weft/domain/test/internal/staysIdle"
import { until } from "@weft/domain/test/until"
import * as StoreTupleSpace from "../../../src/StoreTupleSpace.ts"
import { any, where } from "../../../src/TupleSpace.ts"
import { reasonOf } from "./testHelpers.ts"

const tuple = Schema.Tuple([Schema.String, Schema.Int])
const large = (n: number) => n > 100
const odd = (n: number) => n % 2 === 1

/** The same space in two versions of an application. */
const older = StoreTupleSpace.make("work", { tuple, predicates: { large } })
const newer = StoreTupleSpace.make("work", { tuple, predicates: { large, odd } })

/** Runs an effect in a process of its own. */
const inProcess = <A, E>(self: Effect.Effect<A, E, Store>) =>
  Effect.flatMap(Backend, (backend) => Effect.provide(self, Store.layer(Layer.succeed(Backend, backend))))

/** A transaction renews a tuple by taking it and adding it again. */
const hold: Hold = {
  put: (options) => Effect.andThen(newer.takeIfPresent(["seat", any]), newer.out(["seat", 7], options)),
  looks: {
    readIfPresent: Effect.map(newer.readIfPresent(["seat", any]), Option.isSome),
    count: Effect.map(newer.count(["seat", any]), (count) => count === 1),
    takeIfPresent: undone(Effect.map(newer.takeIfPresent(["seat", any]), Option.isSome))
  }
}

export const storeLaws = (backend: () => Layer.Layer<Backend, unknown>): void => {
  it.live("expiry is serializable", () => Effect.provide(checkExpiry(hold), backend()))

  it.live("while nothing happens, the work of takers and readers is bounded", () => {
    const waiters = Effect.raceAllFirst([
      newer.take(["task", any]),
      newer.take([any, where("odd")]),
      Effect.scoped(newer.takeLeased(["task", any])),
      newer.read(["task", any]),
      Stream.runDrain(newer.notify(["task", any]))
    ])
    return Effect.provide(staysIdle("takers and readers", waiters), backend())
  })

  it.live("a space can gain a predicate, while processes without it continue", () =>
    Effect.gen(function* () {
      yield* inProcess(older.out(["first", 7]))
      assert.deepStrictEqual(yield* inProcess(newer.readAll([any, where("odd")])), [["first", 7]])

      // The older process meets the ticket of a taker whose predicate it lacks.
      const newTaker = yield* Effect.forkChild(inProcess(newer.take(["task", where("odd")])))
      yield* inProcess(
        Effect.gen(function* () {
          yield* until(Effect.map(older.interests, (all) => all.length === 1))
          const oldTaker = yield* Effect.forkChild(older.take(["task", where("large")]))
          yield* until(Effect.map(older.interests, (all) => all.length === 2))
          yield* older.out(["task", 2])
          yield* older.out(["task", 200])
          assert.deepStrictEqual(yield* Fiber.join(oldTaker), ["task", 200])
          assert.deepStrictEqual(yield* older.takeIfPresent(["task", any]), Option.some(["task", 2] as const))
          yield* older.out(["task", 3])
          // Only a caller without types can name a predicate that its process lacks.
          const unknown = older.readAll(["task", where("odd" as "large")])
          assert.strictEqual(reasonOf(yield* Effect.flip(unknown)), "InvalidInput")
        })
      )
      assert.deepStrictEqual(yield* Fiber.join(newTaker), ["task", 3])
    }).pipe(Effect.provide(backend()))
  )
}
