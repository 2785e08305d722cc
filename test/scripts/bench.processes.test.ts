/**
 * Runs benchmarks for a moment, with their checks of the stored data. At full size, it runs every workload that has a
 * goal (a target speed ratio), on Weft and on its peer (the system that Weft is compared with). `cold-start` is not
 * here, because it needs the built packages.
 */
import { join } from "node:path"
import { assert, it } from "@effect/vitest"
import { isFullScale } from "@weft/domain/testing/scale"
import type { Api, Request } from "../../bench/applications/requestsChild.ts"
import { benchmarks } from "../../bench/benchmarks.ts"
import { installPeers } from "../../bench/install.ts"
import type { Part, Subject } from "../../bench/lib.ts"
import { withChildren } from "../../bench/support/children.ts"
import { onSystem } from "../../bench/support/systems.ts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { withoutPostgres } from "../../packages/backends/test/services/postgres.ts"
import { withoutRedis } from "../../packages/backends/test/services/redis.ts"

/** Workloads by the start of their name. All others need several processes, which take seconds to start. */
const samples: ReadonlyArray<readonly [benchmark: string, workload: string]> = [
  ["retwis", "file, by an index"],
  ...(isFullScale ? [["transfers", "served, 1 ms each way, 4 processes, functions"] as const] : []),
  ...(isFullScale ? [["neighbour", "functions"] as const] : [])
]

/**
 * On a busy machine, it can happen that no operation ends in so short a time. This function then measures for longer.
 */
const valuesOf = async (subject: Subject | Part, seconds = 0.05): Promise<ReadonlyArray<number>> => {
  try {
    if (!("part" in subject)) return [(await subject.run(seconds, 0.02)).value]
    return Object.values(await subject.run(seconds, 0.02)).map(({ value }) => value)
  } catch (error) {
    if (!String(error).includes("No operation ended")) throw error
    return valuesOf(subject, seconds * 4)
  }
}

/** The maximum number of reads and commit batches for a request. The read cache may serve a read. */
const calls: Readonly<Record<Request, readonly [reads: number, batches: number]>> = {
  session: [1, 0],
  counter: [0, 1],
  job: [0, 1],
  "rate limit": [0, 1],
  lock: [1, 3]
}

const goals = isFullScale ? Object.entries(benchmarks).filter(([name]) => name !== "cold-start") : []

describeUnless(withoutRedis() ?? withoutPostgres(), "a benchmark runs and passes its checks", () => {
  for (const [name, start] of samples) {
    it(name, async () => {
      const workload = (await benchmarks[name]!.load()).find((each) => each.name.startsWith(start))!
      for (const value of await valuesOf(workload.ours)) assert.isAbove(value, 0)
    })
  }
  it("requests: each request stays within its budget of reads and commit batches", () =>
    onSystem({ system: "Redis", appendfsync: "everysec" }, ({ address }) => {
      const program = join(import.meta.dirname, "../../bench/applications/requestsChild.ts")
      return withChildren<Api, void>({ program, settings: address, count: 1 }, async ([child]) => {
        await child!.call("load")
        for (const [name, [maxReads, maxBatches]] of Object.entries(calls)) {
          const { batches, reads } = await child!.call("count", name as Request, 200)
          // Rounding leaves out the few calls that renew the process's lease.
          assert.isAtMost(Math.round(reads!), maxReads, name)
          assert.isAtMost(Math.round(batches!), maxBatches, name)
        }
      })
    }))
  for (const [name, { load }] of goals) {
    it(`${name}, with its peers`, { timeout: 1_800_000 }, async () => {
      installPeers()
      const subjects = (await load()).flatMap(({ goal, ours, peer }) => (goal === undefined ? [] : [ours, peer!]))
      for (const run of new Set(subjects.map((subject) => subject.run))) await run(0.5, 0.5)
    })
  }
})
