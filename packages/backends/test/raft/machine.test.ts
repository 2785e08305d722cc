/**
 * The replicas of a Raft store must give the same replies, whatever happens to each of them. Here, one replica runs
 * uninterrupted. The other is replaced by a restored snapshot again and again, and has subscribers that come and go.
 */
import { strict as assert } from "node:assert"
import { describe, it } from "vitest"
import type { CommitRequest } from "@weft/domain/core/commits/Commit"
import { Value } from "@weft/domain/core/values/Value"
import * as Prng from "@weft/domain/testing/Prng"
import { BatchMaker, comparable } from "@weft/domain/testing/backend/Histories"
import { Model } from "@weft/domain/testing/backend/Model"
import * as Version from "@weft/domain/core/commits/Version"
import { encodeCreate, encodeRaiseEpoch, StoreMachine } from "../../src/internal/raft/StoreMachine.ts"
import { chooseSeed } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"

const given = process.env["WEFT_HISTORIES"]
const histories = Number(given ?? (isFullScale ? 10_000 : 100))

const commit = (replica: StoreMachine, batch: ReadonlyArray<CommitRequest>) => {
  const ticket = replica.addBatch(batch)
  replica.apply(ticket.command)
  replica.removeBatch(ticket)
  return ticket.replies!.map(comparable)
}

/** A snapshot that is written while its replica continues. */
class SnapshotInProgress {
  private readonly chunks: Iterator<Uint8Array>
  private readonly written: Array<Uint8Array> = []
  private readonly later: Array<ReadonlyArray<CommitRequest>> = []

  constructor(replica: StoreMachine) {
    this.chunks = replica.snapshot()[Symbol.iterator]()
  }

  add(batch: ReadonlyArray<CommitRequest>): void {
    this.later.push(batch)
  }

  /** Writes a chunk. Returns a new replica if it was the last one. */
  step(): StoreMachine | undefined {
    const { done, value } = this.chunks.next()
    if (done !== true) return void this.written.push(value)
    const replica = new StoreMachine()
    const restore = replica.restoreChunks()
    for (const chunk of this.written) restore.add(chunk)
    restore.finish()
    for (const batch of this.later) commit(replica, batch)
    return replica
  }
}

/** Everything that decides further replies, as text. */
const stateOf = ({ machine }: StoreMachine): string =>
  JSON.stringify([machine.memory, machine.range({ start: "", end: "\uffff" })], (_, part: unknown) =>
    part instanceof Value ? [...part.bytes] : part
  )

const run = (seed: number): void => {
  const draw = Prng.make(seed)
  const limits = {
    recentCommits: draw.pick([4, 16, 1000]),
    outcomesPerClient: draw.pick([4, 64]),
    clients: draw.pick([1, 2, 1000]),
    deleteRangeKeys: draw.pick([2, 1000])
  }
  const create = encodeCreate({ limits, recentBytes: draw.pick([30, 100_000]) })
  const first = new StoreMachine()
  let second = new StoreMachine()
  for (const replica of [first, second]) replica.apply(create)
  const model = new Model(limits)
  const maker = new BatchMaker(model, draw, "r")
  let saving: SnapshotInProgress | undefined
  for (let i = 0; i < 60; i++) {
    const batch = maker.nextBatch()
    model.commit(batch)
    if (draw.chance(0.2)) saving = new SnapshotInProgress(second)
    if (draw.chance(0.3)) {
      const unwatch = second.watchKeys(() => unwatch())
    }
    assert.deepEqual(commit(second, batch), commit(first, batch))
    saving?.add(batch)
    const restored = draw.chance(0.5) ? saving?.step() : undefined
    if (restored === undefined) continue
    second = restored
    saving = undefined
  }
  assert.equal(stateOf(second), stateOf(first))
}

describe("replicas of a Raft store", () => {
  const start = chooseSeed()
  it(`give the same replies after snapshots (${histories} histories)`, () => {
    for (let seed = start; seed < start + histories; seed++) {
      try {
        run(seed)
      } catch (error) {
        process.stderr.write(
          `replay: WEFT_SEED=${seed} WEFT_HISTORIES=1 npx vitest run packages/backends/test/raft/machine.test.ts\n`
        )
        throw error
      }
    }
  })

  const fill = (replica: StoreMachine, sequence: number, text: string): void => {
    const id = { client: "filler", sequence }
    const writes = Array.from({ length: 2000 }, (_, i) => {
      const key = `k${i}`
      // Deletes some keys and sets the others.
      if ((i + sequence) % 7 === 0) return { _tag: "Delete" as const, key }
      return { _tag: "Set" as const, key, value: new Value(Buffer.from(`${text.repeat(100)}${i}`)) }
    })
    const request = { id, resolvedBelow: sequence, base: 0, atMillis: 0, reads: [], ranges: [], writes }
    assert.equal(commit(replica, [request])[0]!._tag, "Committed")
  }
  const cellsOf = ({ machine }: StoreMachine) =>
    machine
      .range({ start: "", end: "\xff" })
      .map(({ cell, key }) => [key, cell.version, ...cell.value.bytes.subarray(0, 4)])

  /**
   * Counts the snapshots that keep old values in memory, each with a listener. The first listener is the log for change
   * streams.
   */
  const watchersOf = ({ machine }: StoreMachine) => machine["listeners"].length - 1

  it("a snapshot has the state at its start, despite concurrent writes", () => {
    const replica = new StoreMachine()
    replica.apply(encodeCreate({ limits: {}, recentBytes: 1000 }))
    fill(replica, 1, "a")
    const before = cellsOf(replica)
    const saving = new SnapshotInProgress(replica)
    let restored: StoreMachine | undefined
    let steps = 0
    for (; restored === undefined; steps++) {
      restored = saving.step()
      fill(replica, steps + 2, "b")
    }
    assert.ok(steps > 3, `${steps} steps`)
    assert.deepEqual(cellsOf(restored), before)
    assert.equal(watchersOf(replica), 0, "old values stay in memory")
  })

  it("an abandoned snapshot releases its old values when the next snapshot starts", () => {
    const replica = new StoreMachine()
    replica.apply(encodeCreate({ limits: {}, recentBytes: 1000 }))
    fill(replica, 1, "a")
    new SnapshotInProgress(replica).step()
    fill(replica, 2, "b")
    assert.equal(watchersOf(replica), 1)
    const next = new SnapshotInProgress(replica)
    assert.equal(watchersOf(replica), 1)
    while (next.step() === undefined);
    assert.equal(watchersOf(replica), 0)
  })

  it("reject a late duplicate from an evicted client with TooOld, but accept a new client", () => {
    /** Commits one request after another. Each has a client, its sequence, its base, and whether it changes a cell. */
    const lastReply = (requests: ReadonlyArray<readonly [string, number, number, boolean]>): string => {
      const replica = new StoreMachine()
      const apply = (command: Uint8Array) => replica.apply(command)
      apply(encodeCreate({ limits: { clients: 1 }, recentBytes: 1000 }))
      const replies = requests.map(([client, sequence, base, changes]) => {
        const write = changes ? ({ _tag: "Add", key: "n", delta: 1 } as const) : ({ _tag: "Delete", key: "k" } as const)
        const request = { id: { client, sequence }, resolvedBelow: 0, base, atMillis: 0, reads: [], ranges: [] }
        const batch = replica.addBatch([{ ...request, writes: [write] }])
        apply(batch.command)
        return batch.replies![0]!._tag
      })
      return replies.at(-1)!
    }
    // A late copy of the first request. Its client was evicted and has come back.
    const copied = [
      ["a", 1, 0, true],
      ["b", 1, 0, true],
      ["a", 2, 2, true],
      ["a", 1, 0, true]
    ] as const
    assert.equal(lastReply(copied), "TooOld")
    // The evicted client had changed nothing.
    const idle = [
      ["a", 1, 0, false],
      ["b", 1, 0, false],
      ["c", 1, 0, true]
    ] as const
    assert.equal(lastReply(idle), "Committed")
  })

  it("a new epoch begins once, however many nodes ask for it", () => {
    const replica = new StoreMachine()
    replica.apply(encodeCreate({ limits: {}, recentBytes: 1000 }))
    replica.apply(encodeRaiseEpoch(Version.make(1, 0)))
    const { version } = replica
    replica.apply(encodeRaiseEpoch(Version.make(1, 500)))
    assert.equal(replica.version, version)
    assert.ok(version > 2 ** 42)
  })

  it("a command of an unknown kind changes nothing", () => {
    const replica = new StoreMachine()
    assert.throws(() => replica.apply(new Uint8Array([99])), /unknown kind 99/)
    assert.throws(() => replica.apply(new Uint8Array(0)))
    assert.equal(replica.isCreated, false)
  })
})
