/**
 * A web service with little load: 4 processes each have one request in flight, and pause for about 4 ms between two.
 * So no request shares a batch with another. The figure is the median latency. Redis syncs its file once a second.
 *
 * The requests are a session, a counter, a job, a rate limit, and a write under a lock. The peers are ioredis with two
 * scripts, and BullMQ. Each process has made 12,000 requests before, and `earlyP50Millis` is the median after 2,000.
 * Checks that all sums match what was acknowledged.
 */
import { strict as assert } from "node:assert"
import { join } from "node:path"
import type { Measure, Parts, Workload } from "../lib.ts"
import { type Plan, rateOfCallers } from "../support/callers.ts"
import { withChildren } from "../support/children.ts"
import { sum } from "../support/counts.ts"
import { onSystem, type System } from "../support/systems.ts"
import type { Api, Request } from "./requestsChild.ts"

const program = join(import.meta.dirname, "requestsChild.ts")
const PROCESSES = 4

const requests: Readonly<Record<Request, { readonly peer: string; readonly goal: number }>> = {
  session: { peer: "GET with ioredis", goal: 0.55 },
  counter: { peer: "INCR with ioredis", goal: 0.45 },
  job: { peer: "BullMQ", goal: 0.7 },
  "rate limit": { peer: "a script with ioredis", goal: 0.3 },
  lock: { peer: "SET NX with ioredis", goal: 0.3 }
}
const names = Object.keys(requests) as ReadonlyArray<Request>

/**
 * V8 optimizes a function after a number of calls, so a warm-up by time would favour the faster system. Each process makes
 * so many requests before the early measurement, and so many more before the one that counts.
 */
const WARM_UP_REQUESTS = { early: 2000, further: 10_000 }

const p50Millis = ({ details }: Measure): number => details!["p50Millis"]!

/** The same processes serve all kinds of request, one kind after the other. */
const measuring =
  (system: System) =>
  (seconds: number, scale: number): Promise<Parts> =>
    onSystem({ system, appendfsync: "everysec" }, ({ address, counts }) =>
      withChildren<Api, Parts>({ program, settings: address, count: PROCESSES }, async (children) => {
        const warmUp = (times: number) =>
          Promise.all(children.map((child) => child.call("warmUp", names, times * scale)))
        const measure = (name: Request) => {
          const each = children.map((child) => (plan: Plan) => child.call("run", { ...plan, pauseMillis: 4 }, name))
          return rateOfCallers(each, counts, { seconds: seconds / 2, scale: 0, callers: PROCESSES })
        }
        await children[0]!.call("load")
        await warmUp(WARM_UP_REQUESTS.early)
        const early = new Map<Request, number>()
        for (const name of names) early.set(name, p50Millis(await measure(name)))
        await warmUp(WARM_UP_REQUESTS.further)
        const parts: Record<string, Measure> = {}
        for (const name of names) {
          const warm = await measure(name)
          const details = { ...warm.details, earlyP50Millis: early.get(name)! }
          parts[name] = { ...warm, details, value: p50Millis(warm) * 1000 }
        }
        const { session: _, ...done } = sum(await Promise.all(children.map((child) => child.call("acknowledged"))))
        assert.deepEqual(await children[0]!.call("stored"), done)
        return parts
      })
    )

const weft = measuring("Redis")
const peers = measuring("ioredis")

export const workloads: ReadonlyArray<Workload> = names.map((part) => ({
  name: `Redis, ${part}`,
  unit: "micros",
  ours: { name: "Weft", run: weft, part },
  peer: { name: requests[part].peer, run: peers, part },
  goal: requests[part].goal
}))
