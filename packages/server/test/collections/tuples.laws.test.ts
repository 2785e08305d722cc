/** A remote tuple space loses and duplicates no tuple while a proxy cuts the client's connections. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import * as Prng from "@weft/domain/testing/Prng"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import * as TupleSpace from "@weft/tuplespace/TupleSpace"
import { isFullScale } from "@weft/domain/testing/scale"
import * as Collections from "../../src/Collections.ts"
import { protocol, proxy, serve, throughCuts } from "../support/connection.ts"
import { longQueueTime } from "../support/longQueueTime.ts"
import { run } from "../support/served.ts"

const seed = Prng.chooseSeed()

const spaces = { space: StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.String, Schema.Int]) }) }

/** Serves the space, and connects through a proxy. */
const connected = Effect.gen(function* () {
  const port = yield* serve(Collections.rpcs(spaces), Collections.layerHandlers(spaces, longQueueTime), "binary")
  const between = yield* proxy(() => port)
  const connection = Collections.layerRemote(spaces, { retry: Schedule.spaced("5 millis") })
  const context = yield* Layer.build(connection.pipe(Layer.provide(protocol(between.port, "binary"))))
  return { ...between, context }
})

it("each tuple is added once and taken once while connections are cut", { timeout: 600_000 }, () =>
  run(
    Effect.gen(function* () {
      const { space } = Collections.remote(spaces)
      const { context, cut, swallowResponses } = yield* connected
      const random = Prng.make(seed)
      const faultsMin = isFullScale ? 2_000 : 20
      const taken: Array<number> = []
      let put = 0
      // Takers wait first, so that many wait while their connection is cut.
      const round = Effect.suspend(() => {
        const numbers = Array.from({ length: 50 }, () => put++)
        const each = { concurrency: "unbounded", discard: true } as const
        return Effect.all(
          [
            Effect.forEach(
              numbers,
              () => Effect.map(space.take(["job", TupleSpace.any]), ([, n]) => void taken.push(n)),
              each
            ),
            Effect.forEach(numbers, (n) => space.out(["job", n]), each)
          ],
          each
        )
      })
      yield* Effect.provideContext(throughCuts(round, { cut, swallowResponses }, random, faultsMin), context)
      const replay = `replay: WEFT_SEED=${seed} npx vitest run packages/server/test/collections/tuples.laws.test.ts`
      expect(
        taken.toSorted((a, b) => a - b),
        replay
      ).toEqual(Array.from({ length: put }, (_, i) => i))
      expect(yield* spaces.space.count([TupleSpace.any, TupleSpace.any]), replay).toBe(0)
    }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
  )
)
