/**
 * Single operations in memory, on a file, and by typed calls. A subject runs all its loads in the same processes, as
 * an application would. Loads have fixed sizes, because V8 optimizes after a number of calls, and optimized code
 * allocates less.
 *
 * - In memory: transfers, gets, sets, queues, tuples and a mutex. The peer is `Effect.tx`, with `TxQueue` for tuples.
 * - On a file: transfers, gets and sets, also on hot keys from 4 processes with a sync of 2 ms. The peer is SQLite with
 *   a hand-written group commit, and for transfers also with a transaction for each call.
 * - Typed calls of a served file. The peer is plain `effect/rpc` on the same collections.
 *
 * Records are classes. `--seconds` is ignored. The warm-up has twice as many operations as the load, or 12,000 commits
 * for a lone writer of a file. Attempts and allocated bytes have bounds, which a `--scale` below 1 may exceed.
 */
import type { Measure, Workload } from "../lib.ts"
import { withCounts } from "../support/callers.ts"
import { type Setup, withSubject } from "./measure.ts"
import type { Load } from "./model.ts"

/** A load with Weft's bounds for one operation. Those on bytes leave room for a busy machine. */
interface BoundedLoad extends Load {
  readonly attempts: number
  readonly bytes: number
  /** The operations before the measurement, if they are more than `WARM_UP` gives. */
  readonly warmUp?: number
}

interface Comparison {
  readonly name?: string
  readonly ours: Setup
  readonly peer: Setup["system"]
  /** A second peer, which runs only the transfers. */
  readonly transferPeer?: Setup["system"]
  readonly loads: ReadonlyArray<BoundedLoad>
}

const comparisons: ReadonlyArray<Comparison> = [
  {
    ours: { system: "memory" },
    peer: "Effect.tx",
    loads: [
      { work: "transfer", callers: 1, count: 20_000, attempts: 1.05, bytes: 5500 },
      { work: "get", callers: 1, count: 30_000, attempts: 1.05, bytes: 2200 },
      { work: "set", callers: 1, count: 20_000, attempts: 1.05, bytes: 3300 },
      { work: "queue", callers: 1, count: 10_000, attempts: 2.1, bytes: 12_000 },
      { work: "tuple", callers: 1, count: 10_000, attempts: 2.1, bytes: 18_000 },
      { work: "mutex", callers: 16, count: 3000, attempts: 3.1, bytes: 49_000 }
    ]
  },
  {
    ours: { system: "a file" },
    peer: "SQLite with a group commit",
    transferPeer: "SQLite",
    loads: [
      { work: "transfer", callers: 64, count: 8000, attempts: 1.05, bytes: 17_000 },
      { work: "set", callers: 64, count: 5000, attempts: 1.05, bytes: 14_000 },
      { work: "get", callers: 1, count: 10_000, attempts: 1.05, bytes: 6500 },
      // V8 has optimized the code of a commit only after more than 10,000 of them.
      { work: "transfer", callers: 1, count: 3000, warmUp: 12_000, attempts: 1.05, bytes: 75_000 }
    ]
  },
  {
    name: "a file with a sync of 2 ms, 4 processes",
    ours: { system: "a file", processes: 4, syncMillis: 2 },
    peer: "SQLite with a group commit",
    loads: [{ work: "hot transfer", callers: 16, count: 400, attempts: 1.3, bytes: 48_000 }]
  },
  {
    ours: { system: "typed calls" },
    peer: "effect/rpc",
    loads: [
      { work: "get", callers: 64, count: 4000, attempts: 1.05, bytes: 52_000 },
      { work: "set", callers: 64, count: 3000, attempts: 1.05, bytes: 95_000 },
      { work: "queue", callers: 64, count: 1000, attempts: 2.1, bytes: 220_000 }
    ]
  }
]

/** The warm-up of a load is this many times its size. */
const WARM_UP = 2

const nameOf = ({ callers, work }: Load): string => (callers === 1 ? work : `${work}, ${callers} callers`)

const measure = (setup: Setup, loads: ReadonlyArray<BoundedLoad>, isByCpu: boolean) => (_: number, scale: number) =>
  withSubject(setup, async (run) => {
    const parts: Record<string, Measure> = {}
    for (const load of loads) {
      const count = Math.ceil(load.count * scale)
      await run({ ...load, count: Math.ceil((load.warmUp ?? WARM_UP * load.count) * scale) })
      const { wallMicros, ...counts } = await run({ ...load, count })
      parts[nameOf(load)] = withCounts(1e6 / (isByCpu ? counts["mainThreadMicros"]! : wallMicros!), counts)
    }
    return parts
  })

export const workloads: ReadonlyArray<Workload> = comparisons.flatMap(({ loads, name, ours, peer, transferPeer }) => {
  const isByCpu = ours.system === "memory"
  const runOurs = measure(ours, loads, isByCpu)
  const beside = (system: Setup["system"], chosen: ReadonlyArray<BoundedLoad>, suffix: string) => {
    const runPeer = measure({ ...ours, system }, chosen, isByCpu)
    return chosen.map((load): Workload => ({
      name: `${name ?? ours.system}, ${nameOf(load)}${suffix}`,
      unit: "perSecond",
      ours: { name: "Weft", run: runOurs, part: nameOf(load) },
      peer: { name: system, run: runPeer, part: nameOf(load) },
      bounds: [
        { of: "attempts", max: load.attempts },
        { of: "allocatedBytes", max: load.bytes }
      ]
    }))
  }
  const transfers = loads.filter(({ work }) => work === "transfer")
  const second =
    transferPeer === undefined ? [] : beside(transferPeer, transfers, ", beside a transaction for each call")
  return [...beside(peer, loads, ""), ...second]
})
