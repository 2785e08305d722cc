/**
 * Each constructor of a collection, a lock or a coordination tool throws `RangeError` for a bad option, and names it.
 */
import { Duration, Schema } from "effect"
import { describe, expect, it } from "vitest"
import * as Weft from "../../../src/index.ts"
import * as FenceVerifier from "../../../src/data/locks/FenceVerifier.ts"
import * as LocalLock from "../../../src/data/locks/LocalLock.ts"

/** Values of an option: one that is good, and some that are bad. Callers without types can pass any of them. */
type Values = readonly [good: unknown, ...bad: Array<unknown>]

const count: Values = [0, -1, 1.5, Number.NaN, Number.POSITIVE_INFINITY, "2"]
const positive: Values = [1, ...count]
const duration: Values = ["1 second", "soon", Number.NaN, { seconds: Number.NaN }, -1, Duration.seconds(-1)]
const capacity: Values = [Number.POSITIVE_INFINITY, 0, -1, 1.5, Number.NaN, "2"]
const queue = { capacity, maxDeliveries: positive, redeliverAfter: duration, timeToLive: duration }

const wrapped = ([good, ...bad]: Values, wrap: (value: unknown) => unknown): Values => [wrap(good), ...bad.map(wrap)]

const makers: ReadonlyArray<readonly [string, (name: string, options: any) => unknown, Record<string, Values>]> = [
  ["DRef", Weft.DRef.make, { timeToLive: duration }],
  ["DMap", Weft.DMap.make, { timeToLive: duration }],
  ["DMap.indexed", Weft.DMap.indexed, { timeToLive: duration }],
  ["DSet", Weft.DSet.make, { timeToLive: duration }],
  ["DTopic", Weft.DTopic.make, { timeToLive: duration }],
  ["DQueue", Weft.DQueue.make, { ...queue, strategy: ["sliding", "drop"] }],
  [
    "DPriorityQueue",
    Weft.DPriorityQueue.make,
    { ...queue, strategy: ["dropping", "sliding"], first: ["highest", "high"] }
  ],
  [
    "DJobs",
    Weft.DJobs.make,
    {
      maxActive: positive,
      maxCompleted: count,
      maxDead: count,
      maxCancelled: count,
      keepCompleted: duration,
      keepDead: duration,
      keepCancelled: duration,
      timeout: [...duration, 0]
    }
  ],
  ["DJobs, by max", Weft.DJobs.make, { rateLimit: wrapped(positive, (max) => ({ max, per: "1 second" })) }],
  ["DJobs, by per", Weft.DJobs.make, { rateLimit: wrapped(duration, (per) => ({ max: 1, per })) }],
  ["Lock", Weft.Lock.make, { maxWaiters: count }],
  ["LocalLock", LocalLock.make, { maxWaiters: count }],
  ["FenceVerifier", (_, options) => FenceVerifier.make(options), { maxResources: count }],
  ["Coordination", (_, options) => Weft.Coordination.make(options), { maxWaiters: count }],
  ["semaphore", Weft.Coordination.semaphore, { permits: positive }],
  ["latch", Weft.Coordination.latch, { count }],
  ["barrier", Weft.Coordination.barrier, { parties: [...positive, 1001] }]
]

const requiredBy = (maker: string) => ({
  ...(maker.startsWith("D") && { value: Schema.String }),
  ...(maker.startsWith("DMap") && { key: Schema.String }),
  ...(maker === "DRef" && { initial: "" })
})

describe.each(makers)("%s", (maker, make, options) => {
  const required = requiredBy(maker)
  it.each(Object.entries(options))("%s", (option, [good, ...bad]) => {
    make("name", { ...required, [option]: good })
    for (const value of bad) {
      const making = () => make("name", { ...required, [option]: value })
      expect(making, JSON.stringify(value)).toThrow(RangeError)
      expect(making).toThrow(option)
    }
  })
})
