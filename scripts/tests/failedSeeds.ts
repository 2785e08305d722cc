/** Seeds with which a test has failed. `.ci/run --all` runs each again, after the usual seed of its file. */

export interface FailedSeed {
  readonly file: string
  /** `WEFT_SEED`, and the other variables of the command that replays the failure. */
  readonly env: Readonly<Record<string, string>>
  /** A pattern for vitest's `-t`, which saves time. */
  readonly testName?: string
}

export const failedSeeds: ReadonlyArray<FailedSeed> = [
  // The random names of clients gave one seed two histories.
  {
    file: "packages/server/test/client/simulation/typedClients.simulation.test.ts",
    env: { WEFT_SEED: "13", WEFT_HISTORIES: "1" }
  },
  // Calls of `jobs.process` in several processes conflict for longer than the test had allowed.
  { file: "test/arrivals/law.simulation.test.ts", env: { WEFT_SEED: "3" }, testName: "jobs.process" },
  // An operation of several reads started over after each lost snapshot.
  { file: "packages/domain/test/stm/past/overlappingReaders.simulation.test.ts", env: { WEFT_SEED: "898152621" } },
  // Chance alone decided on rollups, so reports outlived their retention.
  { file: "test/year/year.simulation.test.ts", env: { WEFT_SEED: "898152518" }, testName: "long-lived processes" },
  // Reordered batches made local conflicts count as foreign.
  {
    file: "packages/domain/test/stm/verify/starvation.simulation.test.ts",
    env: { WEFT_SEED: "898152519" },
    testName: "delays, in one process"
  },
  // A client split a batch that it had sent, and a duplicate of the request committed, too.
  {
    file: "packages/server/test/client/simulation/typedClients.simulation.test.ts",
    env: { WEFT_SEED: "41000452", WEFT_HISTORIES: "1" },
    testName: "calls take effect"
  },
  // The generator had no value for a union of only `self`. The model missed that a later release can retire a Schema.
  ...["198717768", "309064940"].map((seed) => ({
    file: "packages/domain/test/data/schema/schemaHistories.simulation.test.ts",
    env: { WEFT_SEED: seed, WEFT_HISTORIES: "1" }
  })),
  // `check` missed that a document lacks a leaf which only a newer release has made optional.
  {
    file: "packages/domain/test/data/schema/schemaHistories.simulation.test.ts",
    env: { WEFT_SEED: "64300796", WEFT_HISTORIES: "1" }
  },
  // A member that conflicted with a blind writer of its process retried throughout three turns.
  {
    file: "test/recovery/law.simulation.test.ts",
    env: { WEFT_SEED: "5099", WEFT_HISTORIES: "1" },
    testName: "replay"
  },
  // A slow body loses more attempts, and each of several hot keys cools later, than the test had allowed.
  ...["898152524", "898152529"].map((seed) => ({
    file: "test/recovery/law.simulation.test.ts",
    env: { WEFT_SEED: seed, WEFT_HISTORIES: "1" },
    testName: "replay"
  })),
  // A struct got a type tag in JSON when its last required field became optional.
  {
    file: "packages/server/test/protocol/declarations.simulation.test.ts",
    env: { WEFT_SEED: "346544283", WEFT_HISTORIES: "1" }
  },
  // The fields of a recursive struct were stored in another order than its shape gives, so a merge was refused.
  {
    file: "packages/domain/test/data/schema/schemaHistories.simulation.test.ts",
    env: { WEFT_SEED: "280686267", WEFT_HISTORIES: "1" }
  },
  // A write that left no unknown field was refused, because the newer Schema had dropped a field that it set.
  {
    file: "packages/domain/test/data/schema/schemaHistories.simulation.test.ts",
    env: { WEFT_SEED: "41001294", WEFT_HISTORIES: "1" }
  },
  // A release that had never written counted as older than a migration that it had itself.
  {
    file: "packages/tuplespace/test/schemaHistories.simulation.test.ts",
    env: { WEFT_SEED: "233312212", WEFT_HISTORIES: "1" }
  },
  // A restarted child gave its failed step a new idempotency key, because a compensation without a step had run.
  {
    file: "packages/domain/test/work/workflows/programs/programs.simulation.test.ts",
    env: { WEFT_SEED: "5020865", WEFT_HISTORIES: "1" }
  },
  // The simulated operator cancelled a child that its parent was already stopping.
  {
    file: "packages/domain/test/work/workflows/programs/programs.simulation.test.ts",
    env: { WEFT_SEED: "71300659", WEFT_HISTORIES: "1" }
  },
  // A run that failed right after a short sleep left no trace of it for `patched`. The last seed: inside
  // `withCompensation`, dropping a wait of a losing branch interrupted a step beside it.
  ...["611200116", "611201035", "611201677"].map((seed) => ({
    file: "packages/domain/test/work/workflows/programs/programs.simulation.test.ts",
    env: { WEFT_SEED: seed, WEFT_HISTORIES: "1" },
    testName: "satisfy all invariants"
  })),
  // The test's limit was below the size of the one map that a reader needed.
  {
    file: "packages/domain/test/stm/readerLaws.simulation.test.ts",
    env: { WEFT_SEED: "473688160" },
    testName: "beyond maxSnapshotBytes"
  },
  // An interruption reached a handler after the model had noted its failure, but before it had returned.
  {
    file: "packages/server/test/client/simulation/leases/remoteLeases.simulation.test.ts",
    env: { WEFT_SEED: "33259240", WEFT_HISTORIES: "1" }
  },
  // A scoped lock of a dead host changed the steps of the next run.
  { file: "test/swarm/swarm.simulation.test.ts", env: { WEFT_SEED: "895617368" }, testName: "the same seed" },
  // The model expected a program to import duplicates of its unique index.
  {
    file: "packages/domain/test/data/schema/schemaHistories.simulation.test.ts",
    env: { WEFT_SEED: "895617504", WEFT_HISTORIES: "1" }
  },
  // A logout waited for the store of a server that an earlier history had left behind.
  { file: "packages/server/test/client/pages/pages.simulation.test.ts", env: { WEFT_SEED: "895617368" } }
]
