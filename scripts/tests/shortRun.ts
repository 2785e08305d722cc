/**
 * What `.ci/run` leaves to `.ci/run --all`, so that it takes at most 15 minutes on two cores. It runs all other tests, and so
 * each new one. If it gets too slow, look at the slowest files, which it prints. Make them cheaper, or list them here.
 *
 * A short run must keep the quick tests, the contract and one kill on each store, the other laws in memory, the
 * recorded formats, the guide's programs, short simulations and a browser test.
 */
import { murmur3 } from "@weft/domain/core/keys/murmur3"

export const isShortRun = process.env["WEFT_SHORT_RUN"] === "1"

/** Suites of laws that run whole on another store. A short run has one in `oneIn` of their tests. */
export const sampled: ReadonlyArray<string> = [
  "packages/backends/test/ceph/store.ceph.test.ts",
  "packages/backends/test/file/collections.laws.test.ts",
  "packages/backends/test/file/coordination.laws.test.ts",
  "packages/backends/test/file/locks.laws.test.ts",
  "packages/backends/test/file/settings.laws.test.ts",
  "packages/backends/test/postgres/store.laws.test.ts",
  "packages/backends/test/postgres/withSql/workflowOutages.laws.test.ts",
  "packages/backends/test/raft/store.laws.test.ts",
  "packages/backends/test/redis/store.laws.test.ts",
  "packages/domain/test/collections/models.laws.test.ts",
  "packages/server/test/collections/models.laws.test.ts",
  "test/remoteStore.laws.test.ts",
  "test/tuples/file.laws.test.ts",
  "test/tuples/raft.laws.test.ts",
  "test/tuples/redis.laws.test.ts"
]

const oneIn = 5

/** Long files that a short run does not have. */
export const leftOut: ReadonlyArray<string> = [
  "apps/demo/test/build.simulation.test.ts",
  "apps/demo/test/cli.processes.test.ts",
  "apps/demo/test/examples.processes.test.ts",
  "apps/demo/test/kills.chaos.test.ts",
  "packages/backends/test/file/crash/crash.chaos.test.ts",
  "packages/backends/test/file/faults/faults.chaos.test.ts",
  "packages/backends/test/file/faults/syncFails.chaos.test.ts",
  "packages/backends/test/file/lockChaos/locks.chaos.test.ts",
  "packages/backends/test/file/processes/checkpoints.processes.test.ts",
  "packages/backends/test/file/processes/exactlyOnce.processes.test.ts",
  "packages/backends/test/file/processes/jobs.processes.test.ts",
  "packages/backends/test/file/processes/migrate.processes.test.ts",
  "packages/backends/test/file/processes/readingOpenFile.processes.test.ts",
  "packages/backends/test/file/processes/serializability.processes.test.ts",
  "packages/backends/test/file/processes/waiting.processes.test.ts",
  "packages/backends/test/file/ranges.simulation.test.ts",
  "packages/backends/test/file/schemaHistories.simulation.test.ts",
  "packages/backends/test/largeFlow.simulation.test.ts",
  "packages/backends/test/postgres/fastPath.laws.test.ts",
  "packages/backends/test/postgres/killedRelay.processes.test.ts",
  "packages/backends/test/postgres/operations/durability.chaos.test.ts",
  "packages/backends/test/postgres/jobsBySql.laws.test.ts",
  "packages/backends/test/postgres/operations/growth.chaos.test.ts",
  "packages/backends/test/postgres/operations/isolation.chaos.test.ts",
  "packages/backends/test/postgres/operations/resets.chaos.test.ts",
  "packages/backends/test/postgres/operations/snapshots.chaos.test.ts",
  "packages/backends/test/postgres/partitions.processes.test.ts",
  "packages/backends/test/postgres/withSql/drivers/rowsAndJobs.processes.test.ts",
  "packages/backends/test/postgres/withSql/rowsAndJobs.processes.test.ts",
  "packages/backends/test/raft/identity.chaos.test.ts",
  "packages/backends/test/redis/failover.chaos.test.ts",
  "packages/backends/test/redis/sentinel.chaos.test.ts",
  "packages/domain/test/collections/indexBacklog.simulation.test.ts",
  "packages/domain/test/collections/longPrograms.simulation.test.ts",
  "packages/domain/test/core/shapes.simulation.test.ts",
  "packages/domain/test/locks/LockModels.simulation.test.ts",
  "packages/domain/test/transaction/contendedTakes.simulation.test.ts",
  "packages/domain/test/transaction/engine/contention.simulation.test.ts",
  "packages/domain/test/transaction/verify/interleavings.simulation.test.ts",
  "packages/domain/test/transaction/verify/rangeHistories.simulation.test.ts",
  "packages/raft/test/core/paper/repairRandom.simulation.test.ts",
  "packages/raft/test/core/simulation/nodes4.simulation.test.ts",
  "packages/raft/test/core/simulation/nodes5.simulation.test.ts",
  "packages/raft/test/core/simulation/nodes7.simulation.test.ts",
  "packages/raft/test/node/life.chaos.test.ts",
  "packages/raft/test/storage/crash.chaos.test.ts",
  "packages/raft/test/testing/linearizabilityRandom.simulation.test.ts",
  "packages/server/test/cli/backup.chaos.test.ts",
  "packages/server/test/cli/command.chaos.test.ts",
  "packages/server/test/cli/emergencies.processes.test.ts",
  "packages/server/test/cli/runBooks.processes.test.ts",
  "packages/server/test/client/faults.chaos.test.ts",
  "packages/server/test/client/waiting.processes.test.ts",
  "packages/server/test/collections/storedTuples.processes.test.ts",
  "packages/server/test/locks/suites.processes.test.ts",
  "packages/server/test/sampleStore.processes.test.ts",
  "packages/server/test/serve/longMessages.simulation.test.ts",
  "packages/server/test/serve/storeServer.processes.test.ts",
  "packages/tuplespace/test/TupleModels.simulation.test.ts",
  "packages/tuplespace/test/contendedTakes.simulation.test.ts",
  "packages/tuplespace/test/schemaHistories.simulation.test.ts",
  "test/backup.processes.test.ts",
  "test/bench.processes.test.ts",
  "test/billing/portal.browser.test.ts",
  "test/billing/service.processes.test.ts",
  "test/board/board.browser.test.ts",
  "test/bystanders.processes.test.ts",
  "test/callsInFlight.processes.test.ts",
  "test/connections/outageLog.chaos.test.ts",
  "test/copies/suites.laws.test.ts",
  "test/demo/servers.chaos.test.ts",
  "test/deploy/recipes.processes.test.ts",
  "test/effect/workers.processes.test.ts",
  "test/flows.processes.test.ts",
  "test/jobs/busyWorkers.processes.test.ts",
  "test/login.browser.test.ts",
  "test/move/bank.ceph.test.ts",
  "test/move/bank.chaos.test.ts",
  "test/move/growing.processes.test.ts",
  "test/multicast.processes.test.ts",
  "test/onCall.browser.test.ts",
  "test/operator.browser.test.ts",
  "test/raftRotation.processes.test.ts",
  "test/readCost.laws.test.ts",
  "test/runBooks.processes.test.ts",
  "test/secrets.processes.test.ts",
  "test/tuples/bounded.processes.test.ts",
  "test/tuples/chaos/tuples.chaos.test.ts",
  "test/tuples/suite.ceph.test.ts",
  "test/tuples/workers.processes.test.ts",
  "test/workflows/page.browser.test.ts",
  "test/workflows/programs.chaos.test.ts"
]

/** The name of a test decides, so each run has the same sample. */
export const isInShortRun = (file: string, test: string): boolean =>
  !sampled.includes(file) || murmur3(test) % oneIn === 0
