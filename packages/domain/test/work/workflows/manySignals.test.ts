/**
 * Tests the guide's recipe for a workflow that receives many signals: an invoice collects payments until a time limit.
 * It must count exactly the accepted payments, no matter when its worker runs.
 */
import { assert } from "@effect/vitest"
import { Effect, Option, Schema } from "effect"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { scenario, sleep, transactional } from "../../support/workflows/support.ts"
import { wait3s, law } from "./laws.ts"

const payments = DMap.make("payments", { key: Schema.Tuple([Schema.String, Schema.Int]), value: Schema.Int })
const closed = DSet.make("closed", { value: Schema.String })
const limitMillis = 10_000

const pay = Tx.fn("pay")(function* (id: string) {
  if (yield* closed.has(id)) return false
  yield* payments.set([id, (yield* payments.keys({ prefix: [id] })).length], 1)
  return true
})

const invoice = (id: string) => {
  const payment = (number: number) =>
    transactional(
      `payment ${number}`,
      Effect.flatMap(payments.get([id, number]), (found) => Tx.check(Option.isSome(found)))
    )
  const untilPaid = Effect.forEach([0, 1, 2, 3, 4, 5, 6, 7], payment)
  const count = Effect.map(payments.keys({ prefix: [id] }), ({ length }) => length)
  const close = transactional("close", Effect.andThen(closed.add(id), count))
  return Effect.andThen(Effect.raceFirst(untilPaid, sleep("limit", limitMillis)), close)
}

law("payments that came in time count, although no worker ran before the limit", function* () {
  const app = yield* scenario(invoice)
  const { stop } = yield* app.work
  yield* Effect.all([app.start, wait3s, pay("a"), wait3s, stop])
  yield* Effect.all([pay("a"), pay("a"), pay("b")], { concurrency: 3 })
  yield* Effect.all([Effect.sleep(limitMillis), app.work])
  assert.deepStrictEqual([yield* app.result, yield* pay("a")], [3, false])
})

law("each payment around the limit either counts or is refused", function* () {
  const app = yield* scenario(invoice)
  yield* Effect.all([app.work, app.start])
  const around = (millis: number) => Effect.delay(pay("a"), limitMillis + millis)
  const results = yield* Effect.forEach([-50, 0, 10, 20, 30, 40, 2_000], around, { concurrency: "unbounded" })
  assert.deepStrictEqual([results[0], results.at(-1), yield* app.result], [true, false, results.filter(Boolean).length])
})
