/**
 * A web service with little load: 4 processes each have one request in flight, and pause for about 4 ms between two.
 * So no request shares a batch with another. The figure is the median latency. Redis syncs its file once a second.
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

/** The same processes serve all kinds of request, one kind after the other. So each kind needs less time to warm up. */
const measuring =
  (system: System, warmUps: number) =>
  (seconds: number, scale: number): Promise<Parts> =>
    onSystem({ system, appendfsync: "everysec" }, ({ address, counts }) =>
      withChildren<Api, Parts>({ program, settings: address, count: PROCESSES }, async (children) => {
        await children[0]!.call("load")
        const parts: Record<string, Measure> = {}
        for (const name of names) {
          const each = children.map((child) => (plan: Plan) => child.call("run", { ...plan, pauseMillis: 4 }, name))
          const load = { seconds: seconds / 2, scale: scale * warmUps, callers: PROCESSES }
          const measure = await rateOfCallers(each, counts, load)
          parts[name] = { ...measure, value: measure.details!["p50Millis"]! * 1000 }
        }
        const { session: _, ...done } = sum(await Promise.all(children.map((child) => child.call("acknowledged"))))
        assert.deepEqual(await children[0]!.call("stored"), done)
        return parts
      })
    )

const weft = measuring("Redis", 0.8)
const peers = measuring("ioredis", 0.3)

export const workloads: ReadonlyArray<Workload> = names.map((part) => ({
  name: `Redis, ${part}`,
  unit: "micros",
  ours: { name: "Weft", run: weft, part },
  peer: { name: requests[part].peer, run: peers, part },
  goal: requests[part].goal
}))
