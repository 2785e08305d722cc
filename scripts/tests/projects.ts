/** The vitest projects. `NAME.chaos.test.ts` belongs to `chaos`, and so on. All other test files are `quick` or `long`. */
import { durations } from "./durations.ts"
import { longFiles } from "./longFiles.ts"
import { filesEndingIn, slowFiles, slowProjects } from "./slowFiles.ts"

/** Some slow tests take half a minute on a quiet machine, and six times as long on a busy one. */
const testTimeout = 600_000

/**
 * A quick test that uses an installed program would pass in CI, and fail on a new machine. So quick tests find no
 * program on the path, and the code that starts servers refuses them (`packages/backends/test/services/kit.ts`).
 */
const onlyNode = { PATH: "/nonexistent", WEFT_ONLY_NODE: "1" }

/**
 * V8's defaults suit a program that has spare cores. In CI all cores are busy, and most code runs only for seconds. So a
 * worker collects garbage less often and in one thread, and gives only very hot code to the costliest compiler.
 */
export const execArgv = [
  "--min-semi-space-size=64",
  "--initial-old-space-size=1024",
  "--single-threaded-gc",
  "--invocation-count-for-turbofan=30000"
]

const slowProjectsOfCi = ["long", "integration", "simulation"]

const slow = slowProjects.map((name) => ({
  name,
  include: name === "long" ? [...longFiles] : filesEndingIn(`.${name}.test.ts`),
  // Other projects measure memory as V8's defaults manage it.
  execArgv: slowProjectsOfCi.includes(name) ? execArgv : [],
  testTimeout
}))

export const projects = [
  { name: "quick", include: filesEndingIn(".test.ts"), exclude: slow.flatMap(({ include }) => include), env: onlyNode },
  ...slow
]

/** `.ci/run` takes each file that needs at most so many seconds, whatever its project. */
export const maxCheapSeconds = 8

const otherProjects = slowProjects.filter((name) => !slowProjectsOfCi.includes(name))

/** A new file counts as cheap until its duration is recorded. */
const isCheap = (file: string): boolean => (durations[file] ?? 0) <= maxCheapSeconds

const isOfOtherProject = (file: string): boolean => otherProjects.some((name) => file.endsWith(`.${name}.test.ts`))

/** The cheap files of the other projects, for `vitest --mode=cheap`. */
export const cheap = {
  name: "cheap",
  include: slowFiles().filter(isOfOtherProject).filter(isCheap),
  testTimeout
}

/** What `.ci/run` runs for each change. */
export const projectsOfCi = ["quick", ...slowProjectsOfCi, cheap.name]

/**
 * Long files of CI's projects that a plain `.ci/run` leaves out, to stay in its time limit. It keeps a broad
 * test of each subject, such as the recorded formats and the histories of transactions, jobs, workflows and typed clients.
 */
export const leftToAll = [
  "apps/demo/test/build.simulation.test.ts",
  "packages/backends/test/file/schemaHistories.simulation.test.ts",
  "packages/backends/test/raft/raft.test.ts",
  "packages/backends/test/redis/Health.test.ts",
  "packages/backends/test/redis/loneCalls.integration.test.ts",
  "packages/backends/test/redis/pushes.integration.test.ts",
  "packages/domain/test/admin/rollouts/rollouts.simulation.test.ts",
  "packages/domain/test/data/collections/models.test.ts",
  "packages/domain/test/data/collections/schemaKinds.test.ts",
  "packages/domain/test/data/schema/schemaHistories.simulation.test.ts",
  "packages/domain/test/partitions/backups.simulation.test.ts",
  "packages/domain/test/stm/contendedTakes.simulation.test.ts",
  "packages/domain/test/stm/hotKeyLatency.simulation.test.ts",
  "packages/domain/test/stm/readerLaws.simulation.test.ts",
  "packages/domain/test/stm/turns.simulation.test.ts",
  "packages/domain/test/stm/verify/interleavings.simulation.test.ts",
  "packages/domain/test/stm/verify/neighbours.simulation.test.ts",
  "packages/domain/test/tenants/sameAsOneStore.simulation.test.ts",
  "packages/domain/test/tenants/staysOpen.simulation.test.ts",
  "packages/domain/test/work/jobs/deploys.simulation.test.ts",
  "packages/domain/test/work/workflows/scheduling/openLimits.simulation.test.ts",
  "packages/raft/test/core/paper/repairRandom.simulation.test.ts",
  "packages/raft/test/replicated/ReplicatedThread.test.ts",
  "packages/raft/test/replicated/releases.simulation.test.ts",
  "packages/raft/test/tcp/tcp.test.ts",
  "packages/server/test/cli/loadFiles.test.ts",
  "packages/server/test/cli/query.test.ts",
  "packages/server/test/cli/queryOlderSchemas.test.ts",
  "packages/server/test/client/simulation/leases/remoteLeases.simulation.test.ts",
  "packages/server/test/collections/batches/sameAsAlone.simulation.test.ts",
  "packages/server/test/collections/leases.test.ts",
  "packages/server/test/protocol/declarations.simulation.test.ts",
  "packages/tuplespace/test/contendedTakes.simulation.test.ts",
  "packages/tuplespace/test/handOvers.simulation.test.ts",
  "packages/tuplespace/test/schemaKinds.test.ts",
  "test/arrivals/law.simulation.test.ts",
  "test/backup/applicationSteps.test.ts",
  "test/engine/eventLoopYields.simulation.test.ts",
  "test/jobs/heldWork.simulation.test.ts",
  "test/leases/competition/deliveries.simulation.test.ts",
  "test/leases/competition/jobOptions.simulation.test.ts",
  "test/leases/exchanges.simulation.test.ts",
  "test/leases/law.simulation.test.ts",
  "test/leases/prefetch/law.simulation.test.ts",
  "test/leases/prefetch/rest.simulation.test.ts",
  "test/leases/reservations.simulation.test.ts",
  "test/leases/retries.simulation.test.ts",
  "test/linear/jobs.simulation.test.ts",
  "test/linear/law.simulation.test.ts",
  "test/newFields/ordinaryEdits.test.ts",
  "test/outages/law.simulation.test.ts",
  "test/ownWrites/law.simulation.test.ts",
  "test/recovery/law.simulation.test.ts",
  "test/releases/file.integration.test.ts",
  "test/releases/servers.integration.test.ts",
  "test/reruns/law.simulation.test.ts",
  "test/scripts/allocations.integration.test.ts",
  "test/servers/costs.simulation.test.ts",
  "test/swarm/swarm.simulation.test.ts",
  "test/tenants/tenantStores.integration.test.ts",
  "test/topics/fencing.test.ts",
  "test/topics/retries.simulation.test.ts",
  "test/topics/worker.simulation.test.ts",
  "test/year/year.simulation.test.ts"
]

const slowFilesOfCi = slowFiles().filter((file) => !isOfOtherProject(file) && !leftToAll.includes(file))

/**
 * The slow projects of CI, divided by duration, for `vitest --mode=NAME`. A worker serves only one project, and each new
 * worker must load and optimize all code again. Also, simulations use the cores while other files wait for servers.
 */
export const shorter = { name: "shorter", include: slowFilesOfCi.filter(isCheap), execArgv, testTimeout }
export const longer = { name: "longer", include: slowFilesOfCi.filter((file) => !isCheap(file)), execArgv, testTimeout }

/** Returns the project that `vitest --mode=NAME` runs instead of `projects`, if there is one. */
export const projectOfMode = (mode: string) => [shorter, longer, cheap].find(({ name }) => name === mode)
