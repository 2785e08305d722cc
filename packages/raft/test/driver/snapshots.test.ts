/**
 * Tests that `Driver` makes, sends, installs and restores large snapshots in chunks, while the nodes do their other
 * work.
 */
import { assert, describe, it } from "@effect/vitest"
import type { ChunkRestore } from "../../src/core/Types.ts"
import { Cluster, command, Words } from "../support/cluster.ts"

/** A state machine that writes and restores its snapshot with one chunk for each word. */
class Chunks extends Words {
  /** For each chunk taken: the steps that the cluster had done, and the words that a reader saw. */
  readonly taken: Array<{ readonly step: number; readonly seen: number }> = []
  steps = (): number => 0

  override snapshot(): Iterable<Uint8Array> {
    return this.words.map((word) => Buffer.from(word))
  }
  override restore(): void {
    throw new Error("the chunks are not joined")
  }
  restoreChunks(): ChunkRestore {
    const words: Array<string> = []
    return {
      add: (chunk) => {
        this.taken.push({ step: this.steps(), seen: this.words.length })
        words.push(Buffer.from(chunk).toString())
      },
      finish: () => {
        this.words = words
      }
    }
  }
}

const long = (letter: string): string => letter.repeat(100_000)

describe("a state machine with restoreChunks", () => {
  const expected = ["first", ..."bcdefghijkl"].map((word) => (word.length > 1 ? word : long(word)))

  /** A follower has missed most of the log, and gets a snapshot instead. */
  const make = () => {
    const cluster = new Cluster(() => new Chunks(), { keepEntries: 0 })
    const { follower, leader } = cluster
    const { id } = follower.raft
    const machine = cluster.machines.get(id)!
    machine.steps = () => cluster.steps
    cluster.propose(leader!, command("first"))
    cluster.tick()
    cluster.cut.add(id)
    for (const word of expected.slice(1)) cluster.propose(leader!, command(word))
    cluster.tick(20)
    leader!.hint({ _tag: "Compact" })
    cluster.tick(2)
    assert.isAbove(leader!.raft.firstIndex, 5)
    return { cluster, id, machine }
  }

  it("receives the leader's chunks one by one, and reads see the old state until the end", () => {
    const { cluster, id, machine } = make()
    cluster.cut.clear()
    cluster.tick(20)
    assert.deepStrictEqual([machine.words, cluster.fatal], [expected, []])
    assert.deepStrictEqual(new Set(machine.taken.map(({ seen }) => seen)), new Set([1]))
    const steps = machine.taken.map(({ step }) => step)
    assert.lengthOf(steps, expected.length)
    assert.isAtLeast(new Set(steps).size, 4, "the cluster keeps working in between")
    assert.propertyVal(cluster.propose(cluster.drivers.get(id)!, command("after")), "_tag", "Applied")
  })

  it("restarts from the snapshot on its disk, in chunks, too", () => {
    const { cluster } = make()
    const { id } = cluster.leader!.raft
    cluster.start(id)
    cluster.tick(2)
    const machine = cluster.machines.get(id)!
    assert.deepStrictEqual([machine.words, machine.taken.length], [expected, expected.length])
  })
})
