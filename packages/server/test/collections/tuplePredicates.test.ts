/** A client's worker with a predicate, behind many tuples that don't match. */
import { Effect, Schema } from "effect"
import { expect, it } from "vitest"
import { StoreTupleSpace, TupleSpace } from "@weft/tuplespace"
import * as Collections from "../../src/Collections.ts"
import { withApi } from "../support/simulatedApi.ts"

let tests = 0
const wanted = new Set<number>()
const isWanted = (n: number) => ++tests > 0 && (n >= 1000 || wanted.has(n))
const api = { space: StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.Int]), predicates: { isWanted } }) }
const { space } = Collections.remote(api)

it("does not test them at each take, and still finds one that has begun to match", () =>
  withApi(api, function* ({ connect, serve }) {
    yield* serve("server")
    const { use } = yield* connect("server")
    const put = (first: number, length: number) =>
      use(Effect.forEach([...Array(length).keys()], (i) => space.out([first + i]), { concurrency: 100 }))
    yield* Effect.andThen(put(0, 500), put(1000, 30))
    const handled: Array<number> = []
    const handle = ([n]: readonly [number]) =>
      Effect.delay(
        Effect.sync(() => handled.push(n) === 25 && wanted.add(7)),
        1000
      )
    yield* use(Effect.timeoutOption(space.worker([TupleSpace.where("isWanted")], handle), "1 minute"))
    expect([handled.length, handled.includes(7)]).toEqual([31, true])
    expect(tests).toBeLessThan(12 * 500)
  }))
