/**
 * Checks that the model of the swarm, the randomized test in this folder, has a row in `kinds/` for each public
 * operation of collections, jobs and tuple spaces. The list of operations comes from `test/ownWrites`.
 */
import { expect, it } from "vitest"
import { collections } from "../ownWrites/collections.ts"
import { operationsOf } from "../ownWrites/subject.ts"
import { work } from "../ownWrites/work.ts"
import { operationNames } from "./kinds/kinds.ts"

/** These are about when and how jobs run, which the tests in `packages/domain/test/work/jobs` check. */
const aboutRunningJobs = {
  DJobs: ["repeat", "schedules", "failures", "oldestAgeMillis", "childrenOf", "reportMetrics", "awaitResult"],
  QueueControls: ["hold", "setLimits"],
  JobGroup: ["pause", "resume", "hold", "setLimits", "controls"],
  Run: ["postpone", "progress", "checkpoint", "saveCheckpoint", "check"]
}

it("the model has a row for each data operation (docs/internals/SWARM.md says how to add one)", () => {
  const operations = [...collections, ...work].flatMap(operationsOf).map(({ name }) => name)
  const exempt = Object.entries(aboutRunningJobs).flatMap(([owner, members]) =>
    members.map((member) => `${owner}.${member}`)
  )
  expect(new Set(operations.filter((name) => !operationNames.includes(name)))).toEqual(new Set(exempt))
})
