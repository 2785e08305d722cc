/**
 * Runs benchmarks for a moment, with their checks of the stored data. At full size, it runs both subjects of every
 * workload that has a goal. `cold-start` is not here, because it needs the built packages.
 */
import { assert, it } from "@effect/vitest"
import { benchmarks } from "../bench/benchmarks.ts"
import type { Part, Subject } from "../bench/lib.ts"
import { describeUnless } from "../packages/backends/test/services/describeUnless.ts"
import { withoutPostgres } from "../packages/backends/test/services/postgres.ts"
import { withoutRedis } from "../packages/backends/test/services/redis.ts"

const isFull = process.env["WEFT_SCALE"] === "full"

/** One workload for each program, by the start of its name. */
const samples: ReadonlyArray<readonly [benchmark: string, workload: string]> = [
  ["bystanders", "Redis"],
  ["job-bytes", "WAL"],
  ["requests", "Redis"],
  ["retwis", "file, by an index"],
  ["transfers", "served, 1 ms each way, 4 processes, functions"]
]

/** On a busy machine, no operation may end in so short a time. Then this measures for longer. */
const valuesOf = async (subject: Subject | Part, seconds = 0.05): Promise<ReadonlyArray<number>> => {
  try {
    if (!("part" in subject)) return [(await subject.run(seconds, 0.02)).value]
    return Object.values(await subject.run(seconds, 0.02)).map(({ value }) => value)
  } catch (error) {
    if (!String(error).includes("No operation ended")) throw error
    return valuesOf(subject, seconds * 4)
  }
}

const goals = isFull ? Object.entries(benchmarks).filter(([name]) => name !== "cold-start") : []

describeUnless(withoutRedis() ?? withoutPostgres(), "a benchmark runs and passes its checks", () => {
  for (const [name, start] of samples) {
    it(name, async () => {
      const workload = (await benchmarks[name]!.load()).find((each) => each.name.startsWith(start))!
      for (const value of await valuesOf(workload.ours)) assert.isAbove(value, 0)
    })
  }
  for (const [name, { load }] of goals) {
    it(`${name}, with its peers`, { timeout: 1_800_000 }, async () => {
      const subjects = (await load()).flatMap(({ goal, ours, peer }) => (goal === undefined ? [] : [ours, peer!]))
      for (const run of new Set(subjects.map((subject) => subject.run))) await run(0.5, 0.5)
    })
  }
})
