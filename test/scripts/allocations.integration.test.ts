/**
 * Bounds the transaction attempts and the allocated bytes of single operations, so that features don't slow them
 * unnoticed.
 *
 * V8's optimizing compilers are off. They remove allocations at unpredictable times, which depend on the machine's
 * load. So these figures are higher than those of `npm run bench -- embedded`.
 *
 * If a bound fails, use V8's sampling heap profiler with `includeObjectsCollectedByMinorGC` to find the cause. Update
 * a figure only if the operation needs the new work, or if Node or Effect has changed.
 */
import { expect, it } from "vitest"
import { type Setup, withSubject } from "../../bench/embedded/measure.ts"
import type { Load } from "../../bench/embedded/model.ts"

interface Case {
  readonly system: Setup["system"]
  /** The bytes may be this many times the recorded ones. With I/O, timing decides how many calls share a batch. */
  readonly margin: number
  readonly loads: ReadonlyArray<Load & { readonly attempts: number; readonly bytes: number }>
}

const cases: ReadonlyArray<Case> = [
  {
    system: "memory",
    margin: 1.1,
    loads: [
      { work: "transfer", callers: 1, count: 2000, attempts: 1, bytes: 6700 },
      { work: "get", callers: 1, count: 4000, attempts: 1, bytes: 2700 },
      { work: "set", callers: 1, count: 3000, attempts: 1, bytes: 3900 },
      { work: "queue", callers: 1, count: 1000, attempts: 2, bytes: 15_000 },
      { work: "tuple", callers: 1, count: 600, attempts: 2, bytes: 19_600 },
      { work: "worker", callers: 16, count: 960, attempts: 1.15, bytes: 30_500 },
      { work: "worker", callers: 1, count: 500, attempts: 3, bytes: 51_200 },
      { work: "process", callers: 1, count: 300, attempts: 3, bytes: 61_600 },
      { work: "mutex", callers: 16, count: 320, attempts: 3, bytes: 52_000 }
    ]
  },
  {
    system: "a file",
    margin: 1.3,
    loads: [
      { work: "transfer", callers: 64, count: 1280, attempts: 1, bytes: 20_500 },
      { work: "lock", callers: 64, count: 320, attempts: 2, bytes: 100_000 },
      { work: "tuple", callers: 64, count: 320, attempts: 2, bytes: 48_000 }
    ]
  },
  {
    system: "typed calls",
    margin: 1.3,
    loads: [
      { work: "set", callers: 64, count: 256, attempts: 1, bytes: 115_000 },
      { work: "queue", callers: 64, count: 128, attempts: 2, bytes: 263_000 }
    ]
  }
]

/** A round may include warm-up, the growth of a table, or a timer. So one good round is enough. */
const maxRounds = 10

it.each(cases)("$system: operations stay within their attempt and allocation budgets", ({ loads, margin, system }) =>
  withSubject({ system, nodeOptions: ["--max-opt=1"] }, async (run) => {
    for (const load of loads) {
      const max = { attempts: load.attempts + 0.1, bytes: load.bytes * margin }
      const name = `${load.work} by ${load.callers}`
      let [attempts, bytes] = [Infinity, Infinity]
      for (let round = 0; round < maxRounds && (attempts > max.attempts || bytes > max.bytes); round++) {
        const counts = await run(load)
        attempts = counts["attempts"]!
        bytes = counts["allocatedBytes"]!
      }
      expect.soft(attempts, `attempts of ${name}`).toBeLessThanOrEqual(max.attempts)
      expect.soft(bytes, `bytes of ${name}`).toBeLessThanOrEqual(max.bytes)
      expect.soft(bytes, `bytes of ${name}: record the lower figure`).toBeGreaterThan(load.bytes / 2)
    }
  })
)
