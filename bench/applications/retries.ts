/**
 * Three retry schedules against the default policy: 16 fibers transfer money between 10 accounts, in simulated time. The
 * store is 1 ms away, so the figures don't depend on the machine.
 */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Random from "effect/Random"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { DMap, RetryPolicy, Store, Tx } from "@weft/domain"
import * as FarStore from "@weft/domain/test/FarStore"
import { Sim } from "@weft/domain/testing/Sim"
import { percentile, type Subject, type Workload } from "../lib.ts"

const FIBERS = 16
const ACCOUNTS = 10
const MILLIS = 5000

const schedules: Readonly<Record<string, RetryPolicy.Policy>> = {
  "no delay": Schedule.forever,
  "every 10 ms": Schedule.spaced("10 millis"),
  "exponential from 2 ms, with jitter": Schedule.jittered(Schedule.exponential("2 millis"))
}

const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })

const transfer = Effect.fnUntraced(function* (from: number, to: number) {
  const [a = 0, b = 0] = (yield* accounts.getMany([from, to])).map(Option.getOrUndefined)
  yield* accounts.set(from, a - 1)
  yield* accounts.set(to, b + 1)
  return (yield* Tx.attempt).number
})

const measure = Effect.fnUntraced(function* (sim: Sim, processes: number, millis: number) {
  const { open } = FarStore.make(() => false)
  const stores = yield* Effect.replicateEffect(Effect.suspend(open), processes)
  const latencies: Array<number> = []
  let [attempts, inTime] = [0, 0]
  const one = Effect.gen(function* () {
    const from = yield* Random.nextIntBetween(0, ACCOUNTS - 1)
    const to = (from + (yield* Random.nextIntBetween(1, ACCOUNTS - 1))) % ACCOUNTS
    const start = sim.elapsedMillis
    const runs = yield* Tx.transact(transfer(from, to))
    attempts += runs
    latencies.push(sim.elapsedMillis - start)
    if (sim.elapsedMillis < millis) inTime++
  })
  const loop = Effect.repeat(one, { while: () => sim.elapsedMillis < millis })
  const loops = Array.from({ length: FIBERS }, (_, i) => Effect.provideService(loop, Store, stores[i % processes]!))
  yield* Effect.all(loops, { concurrency: "unbounded" })
  const balances = yield* Effect.provideService(accounts.values(), Store, stores[0]!)
  assert.equal(
    balances.reduce((sum, balance) => sum + balance, 0),
    0,
    "Money was lost"
  )
  return {
    value: (inTime / millis) * 1000,
    attempts: attempts / latencies.length,
    details: { p99Millis: percentile(latencies, 0.99), maxMillis: percentile(latencies, 1) }
  }
}, Effect.scoped)

const subject = (name: string, processes: number, policy: Layer.Layer<never>): Subject => ({
  name,
  run: (_seconds, scale) => {
    const sim = new Sim({ taskMillis: 0.001 })
    return sim.run(Effect.provide(measure(sim, processes, MILLIS * scale), policy))
  }
})

export const workloads: ReadonlyArray<Workload> = [1, 8].flatMap((processes) =>
  Object.entries(schedules).map(([name, schedule]) => ({
    name: `${name}, ${processes === 1 ? "1 process" : `${processes} processes`}, against the default`,
    unit: "perSecond",
    ours: subject(name, processes, RetryPolicy.layer(schedule)),
    peer: subject("the default", processes, Layer.empty)
  }))
)
