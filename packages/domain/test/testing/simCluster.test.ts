/**
 * Tests that `SimCluster` finds a bug that needs a crash at the wrong moment, replays it, and accepts the fixed code.
 */
import * as DateTime from "effect/DateTime"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Schema from "effect/Schema"
import { describe, expect, it } from "vitest"
import { DCounter, DJobs, DMap, Store, Tenants, Tx } from "../../src/index.ts"
import * as SimCluster from "../../testing/SimCluster.ts"
import { isFullScale } from "../../testing/scale.ts"

const orders = 5
const jobs = DJobs.make("payments", { value: Schema.Int })
const paid = DMap.make("paid", { key: Schema.Int, value: Schema.Int })
const total = DCounter.make("total")

/** Adds all orders once, then pays until none is left. */
const node =
  (pay: (order: number, complete: Effect.Effect<void, unknown, any>) => Effect.Effect<unknown, unknown, any>) =>
  (name: string) =>
    Effect.gen(function* () {
      if (name === "node1")
        yield* Effect.forEach(
          Array.from({ length: orders }, (_, i) => i),
          (i) => jobs.add(i, { id: String(i), uniqueFor: "1 day" })
        )
      while ((yield* paid.size) < orders) {
        yield* Effect.timeoutOption(
          jobs.process((order, run) => pay(order, run.complete())),
          "5 seconds"
        )
      }
    })

const check = Effect.gen(function* () {
  const sum = yield* total.get
  if (sum !== orders) return yield* Effect.die(new Error(`${orders} orders were paid ${sum} times`))
})

/** Sends a receipt, which takes a while. */
const sendReceipt = Effect.sleep("2 seconds")

/** Counts the payment in one transaction, and completes the job after the receipt. */
const wrong = node((order, complete) =>
  Effect.all([total.increment, paid.set(order, 1), sendReceipt, complete], { discard: true })
)
const right = node((order, complete) =>
  Effect.andThen(
    Tx.transact(Effect.all([total.increment, paid.set(order, 1), complete], { discard: true })),
    sendReceipt
  )
)

describe("SimCluster", () => {
  it("finds a payment that is counted twice, and replays it", async () => {
    const failure = await SimCluster.search({ node: wrong, check, runs: 50 }).then(
      () => undefined,
      (error: unknown) => error
    )
    expect(failure).toBeInstanceOf(SimCluster.SimFailure)
    const { message, seed } = failure as SimCluster.SimFailure
    expect(message).toContain(`seed: ${seed}`)
    await expect(SimCluster.run({ node: wrong, check, seed })).rejects.toThrow(message)
  })

  it("accepts a program whose payment and job are one transaction", async () => {
    const reports = await SimCluster.search({
      node: right,
      check,
      runs: isFullScale ? 500 : 5
    })
    expect(reports.some(({ kills }) => kills > 0)).toBe(true)
    expect(await SimCluster.run({ node: right, check, seed: 1 })).toEqual(reports[0])
  })

  it("gives the same history for a seed, whatever ran before", async () => {
    const work = DJobs.make("work", { value: Schema.Int })
    const seen = DMap.make("seen", { key: Schema.Int, value: Schema.Int, timeToLive: "2 seconds" })
    const gone = Tx.transact(Effect.flatMap(seen.isEmpty, Tx.check))
    const node = () => Effect.all([work.add(1), work.process(() => seen.set(1, 1)), gone], { discard: true })
    const run = () => SimCluster.run({ node, check: Effect.void, seed: 1 })
    expect(await run()).toEqual(await run())
  })

  it("gives times that a Schema accepts, and logs faults only when a run is replayed", async () => {
    const times = DMap.make("times", { key: Schema.Int, value: Schema.DateTimeUtcFromMillis })
    let lines = 0
    const counting = Logger.layer([Logger.make(() => void lines++)])
    const node = () =>
      Effect.gen(function* () {
        yield* times.set(1, yield* DateTime.now)
        yield* Effect.logWarning("stored")
      }).pipe(Effect.provide(counting))
    const options = { node, check: Effect.void, network: {}, timeout: 60_000 }
    await SimCluster.search({ ...options, runs: 3 })
    expect(lines).toBe(0)
    await SimCluster.run({ ...options, seed: 1 })
    expect(lines).toBeGreaterThan(0)
  })

  it("says why a node keeps restarting", async () => {
    const node = () => Effect.fail("no such account")
    const failed = SimCluster.run({ node, check: Effect.void, seed: 1, timeout: 60_000 })
    await expect(failed).rejects.toThrow("because it failed: no such account")
  })

  it("ends the nodes of a run that has failed", async () => {
    let steps = 0
    const node = () => Effect.forever(Effect.map(Effect.sleep("1 second"), () => steps++))
    const failed = SimCluster.run({ node, check: Effect.void, seed: 1, timeout: 60_000 })
    await expect(failed).rejects.toThrow("60 simulated seconds")
    const sequence = async () => {
      for (let i = 0; i < 100; i++) await new Promise((resolve) => setImmediate(resolve))
      return steps
    }
    const before = await sequence()
    expect(await sequence()).toBe(before)
  })
})

it("a node can remove a tenant, which begins a new epoch", async () => {
  class Shared extends Store.named<Shared>()("shared") {}
  class Orgs extends Tenants.Service<Orgs>()("Tenants", { directory: Shared, backend: SimCluster.backend }) {}
  const outcomes: Array<string> = []
  const life = Effect.andThen(Orgs.create("acme"), Orgs.remove("acme")).pipe(
    Effect.provide(Shared.layer(SimCluster.backend("directory"))),
    Effect.match({ onSuccess: () => "removed", onFailure: String }),
    Effect.map((outcome) => outcomes.push(outcome))
  )
  await SimCluster.run({ seed: 1, nodes: 1, kills: 0, cuts: 0, network: {}, node: () => life, check: Effect.void })
  expect(outcomes).toEqual(["removed"])
})
