/** A shop with three faults: its refunds fail, all sales write one key, and an export never ends. */
import { Effect, Random, Schedule, Schema } from "effect"
import { DCounter, DJobs, DMap, DRef, Lock, Tx } from "@weft/domain"

export const refunds = DJobs.make("refunds", {
  value: Schema.Struct({ order: Schema.Int, cents: Schema.Int }),
  retry: Schedule.spaced("1 hour")
})

export const isProviderUp = DRef.make("provider is up", { value: Schema.Boolean, initial: false })
export const isOpen = DRef.make("shop is open", { value: Schema.Boolean, initial: true })
export const stock = DMap.make("stock", { key: Schema.String, value: Schema.Int })
export const refunded = DCounter.make("refunded")
export const exported = DCounter.make("exported")
const exportsBegun = DCounter.make("exports begun")

export const whyRefundsFail = "connect ECONNREFUSED pay.example:443. The payment provider does not answer"

const refund = Effect.flatMap(isProviderUp.get, (isUp) =>
  isUp ? Effect.orDie(refunded.add(1)) : Effect.die(new Error(whyRefundsFail))
)

/** A sale pauses between its read and its commit, so the processes conflict. */
const changeStock = (name: string, by: number) =>
  Tx.fn(name, { escalate: false, retry: Schedule.forever })(function* () {
    yield* stock.modify("tea", (left) => left + by)
    yield* Effect.sleep("100 millis")
  })()

const trade = Effect.flatMap(Random.nextBoolean, (isSale) => changeStock(isSale ? "sell" : "restock", isSale ? -1 : 1))

/** The first export of all processes hangs. */
const exportOnce = Lock.write("/exports/2026").withLock(
  Effect.flatMap(exportsBegun.addAndGet(1), (count) => (count === 1 ? Effect.never : exported.add(1)))
)

/** What each process does. */
export const work = Effect.all(
  [
    refunds.worker(() => refund, { concurrency: 4 }),
    Effect.repeat(Effect.andThen(trade, isOpen.get), { while: (is) => is }),
    Effect.ignore(exportOnce)
  ],
  { concurrency: "unbounded" }
)
