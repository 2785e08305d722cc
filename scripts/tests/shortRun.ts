/**
 * Which slow tests `.ci/run` has, so that it stays below 15 minutes on two cores. They take turns in *rounds*
 * (`rotation.ts`). The number of the round is in this file, so a commit runs the same tests on each machine.
 */
import { type Durations, durations } from "./durations.ts"
import { type Round, roundsOf } from "./rotation.ts"
import { isSlow } from "./slowFiles.ts"

/** Raise it by one with each pull request. `WEFT_ROUND` rehearses another round. */
const round = 2

/** For the sum of the slow files of a round. On two cores three files run at once, so they take a third of it. */
export const budgetSeconds = 780

export const isShortRun = process.env["WEFT_SHORT_RUN"] === "1"

/** Each round has the contract on two servers, kills, the engine's workloads, the recorded formats and the guide. */
export const core: ReadonlyArray<string> = [
  "packages/backends/test/file/chaos/file.chaos.test.ts",
  "packages/backends/test/postgres/suite.laws.test.ts",
  "packages/backends/test/redis/suite.laws.test.ts",
  "packages/domain/test/transaction/verify/workloads.simulation.test.ts",
  "test/docs.processes.test.ts",
  "test/recorded/recorded.processes.test.ts"
]

/** Long files of many independent tests. Each round has a share of their tests. */
export const sampled: ReadonlyArray<string> = [
  "packages/backends/test/ceph/store.ceph.test.ts",
  "packages/backends/test/file/collections.laws.test.ts",
  "packages/backends/test/file/coordination.laws.test.ts",
  "packages/backends/test/file/locks.laws.test.ts",
  "packages/backends/test/file/settings.laws.test.ts",
  "packages/backends/test/postgres/store.laws.test.ts",
  "packages/backends/test/postgres/withSql/drivers/transactOn.laws.test.ts",
  "packages/backends/test/postgres/withSql/workflowOutages.laws.test.ts",
  "packages/backends/test/raft/store.laws.test.ts",
  "packages/backends/test/redis/store.laws.test.ts",
  "packages/domain/test/collections/models.laws.test.ts",
  "packages/server/test/collections/models.laws.test.ts",
  "test/effect/suites.laws.test.ts",
  "test/outages/law.simulation.test.ts",
  "test/remoteStore.laws.test.ts",
  "test/tuples/file.laws.test.ts",
  "test/tuples/raft.laws.test.ts",
  "test/tuples/redis.laws.test.ts"
]

export const roundsFor = (all: Durations): ReadonlyArray<Round> => {
  const slow = Object.entries(all).filter(([file]) => isSlow(file))
  return roundsOf({ durations: Object.fromEntries(slow), core, sampled, budgetSeconds })
}

const rounds = roundsFor(durations)

export const roundNumber = Number(process.env["WEFT_ROUND"] ?? round)

export const roundAt = (number: number): Round => {
  const found = rounds[number % rounds.length]
  if (found === undefined) throw new RangeError(`A round must be a whole number of at least 0, not ${number}`)
  return found
}
