/** Which slow tests run in a round of CI, and for a change. */
import { existsSync } from "node:fs"
import { join } from "node:path"
import { Array } from "effect"
import { describe, expect, it } from "vitest"
import { root } from "../scripts/files.ts"
import { failedSeeds } from "../scripts/tests/failedSeeds.ts"
import { maxRounds, roundsOf } from "../scripts/tests/rotation.ts"
import { budgetSeconds, core, roundAt, sampled } from "../scripts/tests/shortRun.ts"
import { slowFiles, testsOfChange } from "../scripts/tests/slowFiles.ts"

const files = slowFiles()
const roundsFrom = (first: number) => Array.makeBy(maxRounds, (i) => roundAt(first + i))

describe("the rounds of this repository", () => {
  it.each([0, 5, 1001])("each test of each slow file runs within `maxRounds` rounds from round %i", (first) => {
    const rounds = roundsFrom(first)
    const tests = Array.makeBy(100, (i) => `law ${i}`)
    const runsWhole = (file: string) => {
      const withFile = rounds.filter(({ leftOut }) => !leftOut.includes(file))
      return tests.every((test) => withFile.some(({ hasTest }) => hasTest(file, test)))
    }
    expect(files.filter((file) => !runsWhole(file))).toEqual([])
  })

  it("each has the core and new files, and keeps its budget by the recorded durations", () => {
    for (const { hasTest, leftOut, seconds } of roundsFrom(0)) {
      expect([...core, "new.laws.test.ts"].filter((file) => leftOut.includes(file) || !hasTest(file, "a"))).toEqual([])
      expect(seconds).toBeLessThanOrEqual(budgetSeconds)
    }
  })

  it("the lists name only files that exist", () => {
    expect(Array.difference([...core, ...sampled], files)).toEqual([])
    expect(failedSeeds.filter(({ file }) => !existsSync(join(root, file)))).toEqual([])
  })
})

it("rounds are as few as their budget allows, and equally long", () => {
  const durations = { core: 5, laws: 20, a: 10, b: 10, c: 10, long: 30 }
  const within = (budgetSeconds: number) => roundsOf({ durations, core: ["core"], sampled: ["laws"], budgetSeconds })
  expect(within(50)).toMatchObject([
    { seconds: 45, leftOut: ["a", "b", "c"] },
    { seconds: 45, leftOut: ["long"] }
  ])
  expect(within(50).filter(({ hasTest }) => hasTest("laws", "a law"))).toHaveLength(1)
  expect([within(85).length, within(1).length]).toEqual([1, maxRounds])
})

describe("the slow files of a change", () => {
  const fastPath = "packages/backends/test/postgres/fastPath.laws.test.ts"
  const redis = "packages/backends/test/redis/suite.laws.test.ts"
  const engine = "test/engine/postgres.laws.test.ts"
  const docs = "test/docs.processes.test.ts"

  it.each([
    ["packages/backends/src/internal/postgres/sql/any.ts", [fastPath, engine]],
    ["packages/backends/test/redis/helper.ts", [redis]],
    ["packages/backends/src/Any.ts", [fastPath, redis]],
    ["packages/domain/src/transaction/any.ts", [engine]],
    [redis, [redis]],
    ["README.md", [docs]],
    ["LICENSE", []]
  ])("%s", (path, expected) => expect(testsOfChange([path], [fastPath, redis, engine, docs])).toEqual(expected))
})
