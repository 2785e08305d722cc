/**
 * Three nodes in their own processes, while processes, the network and disks fail: one round of faults for each kind of node
 * fault. `npm run chaos -- raft` is the full size.
 */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { Prng } from "@weft/domain/testing/Prng"
import { chaos } from "./chaos/chaos.ts"
import { Cluster } from "./chaos/Cluster.ts"
import { nodeFaults } from "./chaos/faults.ts"
import { Load } from "./chaos/load.ts"
import { memoryDirectory } from "../file/support.ts"
import { describeUnless } from "../services/describeUnless.ts"

const seed = Number(process.env["WEFT_SEED"] ?? 1)
const replay = `replay: WEFT_SEED=${seed} npx vitest run ${import.meta.filename}`

/** Writes at a majority and reads at a partitioned node. Returns the violations that the checker finds. */
const readBehind = async (directory: string): Promise<ReadonlyArray<string>> => {
  const cluster = await Cluster.start({ nodes: 3, directory, consistency: "quorum", hasSpares: false })
  try {
    const [behind, ...others] = cluster.members
    for (const { id } of others) {
      cluster.network.cut(id, behind!.id)
      cluster.network.cut(behind!.id, id)
    }
    await cluster.nextCommit(others)
    const load = new Load(new Prng(seed))
    for (let i = 0; i < 100; i++) await load.step(others[i % others.length]!)
    for (let i = 0; i < 100; i++) await load.read(behind!)
    return load.validate()
  } finally {
    await cluster.stop()
  }
}

describeUnless(process.platform === "linux" ? undefined : "this is not Linux", "a store on failing nodes", () => {
  it.live(
    "loses no write, applies none twice, and returns no stale read",
    () =>
      Effect.gen(function* () {
        const directory = yield* memoryDirectory
        const rounds = Object.keys(nodeFaults).length
        const options = { nodes: 3, directory, consistency: "linearizable", rounds, clients: 12, seed } as const
        const report = yield* Effect.promise(() => chaos(options))
        console.log(JSON.stringify({ ...report, wrong: report.wrong.length }))
        assert.deepStrictEqual(report.wrong, [], replay)
        assert.containsAllKeys(report.faults, Object.keys(nodeFaults))
      }),
    600_000
  )

  it.live(
    "fails the linearizability check if it allows stale reads",
    () =>
      Effect.gen(function* () {
        const directory = yield* memoryDirectory
        const wrong = yield* Effect.promise(() => readBehind(directory))
        assert.match(wrong.join("\n"), /not linearizable: (register|counter)/, replay)
      }),
    600_000
  )
})
