/** Transactions that build on each other still share their round trips beside other processes. In simulated time. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import type { StoreError } from "../../src/backend/StoreError.ts"
import * as DRef from "../../src/data/collections/DRef.ts"
import * as DMap from "../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../src/data/collections/queue/DQueue.ts"
import type { Store } from "../../src/stm/store/Store.ts"
import * as Tx from "../../src/stm/Tx.ts"
import * as DJobs from "../../src/work/jobs/DJobs.ts"
import { Prng } from "../../testing/Prng.ts"
import { Sim } from "../../testing/Sim.ts"
import { until } from "../support/until.ts"
import { farStore, type Link } from "./verify/support/farStore.ts"

const value = Schema.Int
const accounts = DMap.make("accounts", { key: Schema.Tuple([Schema.Int, Schema.Int]), value })
const unrelated = DMap.make("unrelated", { key: Schema.Int, value })
const receipts = DJobs.make("receipts", { value })

const callers = 16
const [warmUpCalls, measuredCalls] = [150, 300]

/** The loads of one replica. All replicas use one map and one job queue, but no replica uses the keys of another. */
const loadsOf = (replica: number, prng: Prng) => {
  const queue = DQueue.make(`queue ${replica}`, { value })
  const lastCall = DRef.make(`last call ${replica}`, { value, initial: 0 })
  const deposit = (among: number) =>
    Effect.suspend(() => {
      const key = [replica, prng.below(among)] as const
      return Effect.flatMap(accounts.get(key), (old) => accounts.set(key, Option.getOrElse(old, () => 0) + 1))
    })
  return {
    setUp: queue.offerAll(Array.from({ length: 1000 }, (_, i) => i)),
    "updates of 4 hot keys": deposit(4),
    "updates of hot keys that add a job": Effect.andThen(deposit(4), receipts.add(0)),
    "inserts that are numbered in order": Effect.andThen(
      deposit(1e6),
      lastCall.update((n) => n + 1)
    ),
    "takes in a transaction": Effect.flatMap(queue.take, (item) => accounts.set([replica, item], 0))
  }
}

type Load = Exclude<keyof ReturnType<typeof loadsOf>, "setUp">
type Neighbour = "writer" | "replica"

/** Returns the round trips, the commits and the attempts of one call. */
const costOf = Effect.fnUntraced(function* (load: Load, neighbour?: Neighbour) {
  const prng = new Prng(1)
  const open = farStore()
  const startReplica = Effect.fnUntraced(function* (replica: number) {
    let commits = 0
    const wrap: Link["wrap"] = (backend) => ({
      ...backend,
      commit: (requests) => {
        commits += requests.length
        return backend.commit(requests)
      }
    })
    const { counts, run, stats } = yield* open({ hasCache: true, millis: () => 0.9 + prng.unit() / 5, wrap })
    const loads = loadsOf(replica, prng)
    yield* run(loads.setUp)
    let done = 0
    const body: Effect.Effect<unknown, StoreError, Store> = loads[load]
    // Callers that are in step would share their round trips even without speculation.
    const pause = Effect.suspend(() => Effect.sleep(4 * prng.unit()))
    const caller = Effect.forever(
      Effect.andThen(
        pause,
        Effect.map(Tx.transact(body), () => done++)
      )
    )
    yield* Effect.forkScoped(run(Effect.replicateEffect(caller, callers, { concurrency: callers })))
    return (calls: number) =>
      Effect.map(
        until(() => done >= calls, { pause: Effect.sleep(1) }),
        () => ({ done, roundTrips: counts.calls, commits, attempts: stats.attempts })
      )
  })
  if (neighbour === "writer") yield* Effect.forkScoped((yield* open()).run(Effect.forever(unrelated.set(0, 0))))
  if (neighbour === "replica") yield* startReplica(1)
  const after = yield* startReplica(0)
  const [from, to] = [yield* after(warmUpCalls), yield* after(warmUpCalls + measuredCalls)]
  const perCall = (name: keyof typeof to) => (to[name] - from[name]) / (to.done - from.done)
  return { roundTrips: perCall("roundTrips"), commits: perCall("commits"), attempts: perCall("attempts") }
}, Effect.scoped)

/** Each load, and the most round trips that a call may take alone. A key that is not in the cache costs a read. */
const loads: ReadonlyArray<readonly [Load, number]> = [
  ["updates of 4 hot keys", 0.3],
  ["updates of hot keys that add a job", 0.3],
  ["inserts that are numbered in order", 1.1],
  ["takes in a transaction", 0.5]
]

it.each(loads)("%s cost hardly more beside a writer or a replica than alone", async (load, maxRoundTrips) => {
  const measure = (neighbour?: Neighbour) => new Sim({ idleIterations: 1 }).run(Effect.orDie(costOf(load, neighbour)))
  const alone = await measure()
  expect(alone.roundTrips).toBeLessThan(maxRoundTrips)
  expect(alone.commits).toBeLessThan(1.1)
  for (const neighbour of ["writer", "replica"] as const) {
    const beside = await measure(neighbour)
    for (const count of ["roundTrips", "commits", "attempts"] as const)
      expect(beside[count], `${count} beside a ${neighbour}`).toBeLessThan(1.25 * alone[count])
  }
})
