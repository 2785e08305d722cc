/**
 * Other processes must not multiply what an operation costs the store. A test can't assert a speed, so these tests
 * count commits and round trips in simulated time. Each process has its own engine, and is 1 ms away from the store.
 *
 * For example, 32 callers of one client set different keys. Each `set` is one commit, but about 7 of them share a round
 * trip. If each commit of another process ended that sharing (`ForeignCommits.ts`), a `set` would take 2 round trips.
 */
import { Array, Effect, Option, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, DMap, DQueue, Store, Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import { until } from "@weft/domain/test/until"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { Collections, ServerFunction } from "@weft/server"
import { StoreTupleSpace } from "@weft/tuplespace"
import { type SimulatedApi, withApi } from "../../packages/server/test/support/simulatedApi.ts"
import { items, jobs, type Kind, tuples } from "../leases/kinds.ts"
import type { Step } from "../outages/table.ts"

const seed = chooseSeed()
/** The callers of a load, or the slots of its workers, in all processes together. */
const totalConcurrency = 32
const [warmUpOperations, measuredOperations] = [100, 200]

interface Caller {
  /** The load's `api`, or a client's handles for it. */
  readonly handles: any
  /** 0 is measured, and 1 is its neighbour. They use different keys of one map, or different queues. */
  readonly replica: number
  readonly concurrency: number
  readonly prng: Prng
  /** Counts one operation. */
  readonly count: Step
}

interface Load {
  readonly api: object
  readonly prepare?: (replica: number) => Step
  /** Runs operations until it is interrupted. */
  readonly run: (caller: Caller) => Step
}

const Key = Schema.Tuple([Schema.Int, Schema.Int])
const accounts = DMap.make("accounts", { key: Key, value: Schema.Int })
const unrelated = DMap.make("unrelated", { key: Schema.Int, value: Schema.Int })
const deposit = ServerFunction.make("deposit", {
  payload: { key: Key },
  run: ({ key }) => Effect.flatMap(accounts.get(key), (old) => accounts.set(key, Option.getOrElse(old, () => 0) + 1))
})
const bank = { accounts, deposit }

/** Each caller makes one call after the other, on a random one of `keyCount` keys. */
const calls = (keyCount: number, call: (handles: any, key: typeof Key.Type) => Step): Load => ({
  api: bank,
  run: ({ concurrency, count, handles, prng, replica }) => {
    // Without pauses, the callers would stay in step, and share their round trips even without speculation.
    const once = Effect.suspend(() => Effect.delay(call(handles, [replica, prng.below(keyCount)]), 4 * prng.unit()))
    return Effect.replicateEffect(Effect.forever(Effect.andThen(once, count)), concurrency, { concurrency })
  }
})

/** Workers take from a backlog that outlasts the measurement. A handler takes up to 10 ms. */
const backlog = (kind: Kind, make: (name: string) => unknown): Load => {
  const api: Record<string, unknown> = { work0: make("work0"), work1: make("work1") }
  const length = 1.5 * (warmUpOperations + measuredOperations)
  return {
    api,
    prepare: (replica) => Tx.transact(Effect.replicateEffect(kind.put(api[`work${replica}`], ""), length)),
    run: ({ concurrency, count, handles, prng, replica }) =>
      kind.worker(handles[`work${replica}`], () => Effect.andThen(count, Effect.sleep(10 * prng.unit())), {
        concurrency
      })
  }
}

interface Layout {
  /** Default: 1. */
  readonly processes?: number
  /** These are spread over the processes, which are their servers. With 0, the processes run the load themselves. */
  readonly clients: number
  /** A further process, which keeps writing to another map, or serves the same load. */
  readonly neighbour?: "writer" | "replica"
}

/** Starts the processes and the clients of one replica. Returns their counts, which keep growing. */
const startReplica = Effect.fnUntraced(function* (site: SimulatedApi, load: Load, layout: Layout, replica: number) {
  const { clients, processes = 1 } = layout
  const prng = new Prng(seed + replica)
  const counts = { operations: 0, commits: 0, roundTrips: 0 }
  const counted = (store: Backend["Service"]): Backend["Service"] => ({
    ...store,
    read: (request) => {
      counts.roundTrips++
      return store.read(request)
    },
    commit: (requests) => {
      counts.roundTrips++
      counts.commits += requests.length
      return store.commit(requests)
    }
  })
  const names = Array.makeBy(processes, (i) => `process ${i} of replica ${replica}`)
  const stores = yield* Effect.forEach(names, (name) => site.serve(name, 1, counted))
  const run = (handles: unknown) =>
    load.run({
      handles,
      replica,
      concurrency: totalConcurrency / (clients || processes),
      prng,
      count: Effect.sync(() => counts.operations++)
    })
  if (clients === 0)
    for (const store of stores) yield* Effect.forkChild(Effect.provideService(run(load.api), Store, store))
  for (let i = 0; i < clients; i++) {
    const client = yield* site.connect(names[i % processes]!)
    yield* client.start(run(Collections.remote<any>(load.api)))
  }
  return counts
})

/**
 * Returns the cost of one operation. Each call that reaches the store is a round trip, even beside another one. A
 * commit also counts if the store rejects it.
 */
const costOf = (load: Load, layout: Layout) => {
  const measure = Effect.fnUntraced(function* (site: SimulatedApi) {
    const replicas = layout.neighbour === "replica" ? [0, 1] : [0]
    if (load.prepare !== undefined) yield* site.local(Effect.forEach(replicas, load.prepare))
    if (layout.neighbour === "writer") {
      const store = yield* site.serve("writer", 1)
      yield* Effect.forkChild(Effect.provideService(Effect.forever(unrelated.set(0, 0)), Store, store))
    }
    const counts = (yield* Effect.forEach(replicas, (replica) => startReplica(site, load, layout, replica)))[0]!
    const countsAfter = (operations: number) =>
      until(
        Effect.sync(() => ({ ...counts })),
        (now) => now.operations >= operations,
        { pause: Effect.sleep(1), maxPauses: 10_000, what: `${operations} operations` }
      )
    const from = yield* countsAfter(warmUpOperations)
    const to = yield* countsAfter(warmUpOperations + measuredOperations)
    const perOperation = (name: keyof typeof counts) => (to[name] - from[name]) / (to.operations - from.operations)
    return { commits: perOperation("commits"), roundTrips: perOperation("roundTrips") }
  })
  return withApi(
    load.api,
    function* (site) {
      // The cast is right, because each step has got its store or its client.
      return yield* measure(site) as Effect.Effect<Effect.Success<ReturnType<typeof measure>>, unknown>
    },
    { seed }
  )
}

const layouts = {
  "from one client": { clients: 1 },
  "from one client, beside a writer": { clients: 1, neighbour: "writer" },
  "from one client, beside a replica": { clients: 1, neighbour: "replica" },
  "from 16 clients, beside a writer": { clients: 16, neighbour: "writer" },
  "through one server": { clients: 4 },
  "through one server, beside a writer": { clients: 4, neighbour: "writer" },
  "through one server, beside a replica": { clients: 4, neighbour: "replica" },
  "through 2 servers": { clients: 4, processes: 2 },
  "through 4 servers": { clients: 4, processes: 4 },
  "in one local process": { clients: 0 },
  "in 2 local processes": { clients: 0, processes: 2 },
  "in 4 local processes": { clients: 0, processes: 4 }
} satisfies Record<string, Layout>

type Bounds = readonly [layout: keyof typeof layouts, maxCommits: number, maxRoundTrips: number]

/** Registers one test for each layout. The bounds hold for each seed, so they get no slack. */
const describeCosts = (operation: string, load: Load, bounds: ReadonlyArray<Bounds>) =>
  describe(operation, () => {
    it.each(bounds)("%s, takes at most %d commits and %d round trips", async (layout, maxCommits, maxRoundTrips) => {
      const { commits, roundTrips } = await costOf(load, layouts[layout])
      const replay = `with WEFT_SEED=${seed}`
      expect(roundTrips, `round trips ${replay}`).toBeLessThanOrEqual(maxRoundTrips)
      expect(commits, `commits ${replay}`).toBeLessThanOrEqual(maxCommits)
    })
  })

const sets = calls(100_000, (handles, key) => handles.accounts.set(key, 1))
describeCosts("a set", sets, [
  ["from one client", 1.3, 0.3],
  ["from one client, beside a writer", 1.3, 0.3],
  ["from one client, beside a replica", 1.3, 0.3]
])

// A key that is not in the cache costs a read.
const coldDeposits = calls(100_000, (handles, key) => handles.deposit({ key }))
describeCosts("a function on one of many keys", coldDeposits, [
  ["from one client", 1.3, 1.6],
  ["from one client, beside a writer", 1.3, 1.6],
  ["from one client, beside a replica", 1.3, 1.6]
])

const hotDeposits = calls(4, (handles, key) => handles.deposit({ key }))
describeCosts("a function on one of 4 hot keys", hotDeposits, [
  ["from one client", 1.3, 0.3],
  ["from one client, beside a writer", 1.3, 0.3],
  ["from one client, beside a replica", 1.3, 0.3],
  ["from 16 clients, beside a writer", 1.3, 0.3]
])

// Takers in several processes reserve before they collect (`reservations.ts`), which doubles their commits.
const itemBacklog = backlog(items, (name) => DQueue.make(name, { value: Schema.String }))
describeCosts("an item of a queue", itemBacklog, [
  ["through one server", 0.7, 0.9],
  ["through one server, beside a writer", 0.7, 0.9],
  ["through one server, beside a replica", 0.7, 0.9],
  ["through 2 servers", 1.2, 1.5],
  ["through 4 servers", 1.2, 1.5],
  ["in one local process", 0.15, 0.4],
  ["in 2 local processes", 0.9, 0.7],
  ["in 4 local processes", 1.5, 1.2]
])

// The reads of a lone server vary with the seed: from 2 to 5.5 round trips for a tuple.
const tupleBacklog = backlog(tuples, (name) => StoreTupleSpace.make(name, { tuple: Schema.Tuple([Schema.String]) }))
describeCosts("a tuple", tupleBacklog, [
  ["through one server", 0.7, 7.5],
  ["through one server, beside a writer", 0.7, 7.5],
  ["through 2 servers", 1.2, 2.8],
  ["through 4 servers", 1.2, 2.8],
  ["in one local process", 0.15, 0.4],
  ["in 2 local processes", 1.3, 2.6],
  ["in 4 local processes", 1.9, 3.8]
])

// Local workers of jobs let the store choose, and so never compete.
const jobBacklog = backlog(jobs, (name) => DJobs.make(name, { value: Schema.String }))
describeCosts("a job", jobBacklog, [
  ["through one server", 0.7, 2],
  ["through one server, beside a writer", 0.7, 2],
  ["through one server, beside a replica", 0.7, 2],
  ["through 2 servers", 1.2, 2.3],
  ["through 4 servers", 1.2, 2.3]
])
