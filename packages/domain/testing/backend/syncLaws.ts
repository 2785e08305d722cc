/**
 * Tests that every store with synchronous methods must pass. A snapshot keeps an old version readable, and a watcher is
 * called after each commit.
 */
import * as Effect from "effect/Effect"
import type { SyncLane } from "../../src/backend/Backend.ts"
import type { CommitRecord, CommitRequest, Write } from "../../src/core/commits/Commit.ts"
import { contentOf } from "./values.ts"
import { assert, expectCommitted, deleteKey, deleteRange, everything, type Law, set, type Store } from "./Law.ts"

/** Makes a law that uses the synchronous methods directly. */
const syncLaw = (name: string, run: (sync: SyncLane, store: Store, seed: number) => void): Law => ({
  name,
  skip: (_, { store }) => (store.sync === undefined ? "the store has no synchronous methods" : undefined),
  run: ({ seed, store }) => Effect.sync(() => run(store.sync!, store, seed))
})

const makeWriter = (sync: SyncLane) => {
  let sequence = 0
  return (...writes: ReadonlyArray<Write>) => {
    const request: CommitRequest = {
      id: { client: "sync".padEnd(22), sequence: sequence++ },
      resolvedBelow: 0,
      base: sync.version,
      atMillis: 0,
      reads: [],
      ranges: [],
      writes
    }
    return expectCommitted(sync.commitOne(request))
  }
}

export const syncLaws: ReadonlyArray<Law> = [
  syncLaw("a commit is visible to the next call", (sync) => {
    const write = makeWriter(sync)
    for (let i = 0; i < 10; i++) {
      const version = write(set("a", `${i}`))
      assert.equal(sync.version, version)
      assert.equal(contentOf(sync.cell("a")!.value), `${i}`)
      assert.deepEqual(
        sync.range(everything).map(({ cell }) => cell.version),
        [version]
      )
    }
  }),
  syncLaw("each remembered commit has a record with the cells that it has replaced", (sync) => {
    const write = makeWriter(sync)
    const first = write(set("a", "1"), set("b", "1"))
    const second = write(set("a", "2"), deleteRange("b", "c"))
    assert.deepEqual([sync.remembers(first), sync.remembers(second + 1)], [true, false])
    assert.deepEqual(
      sync.record(second).changes.map(({ before, key }) => [key, before?.version, contentOf(before!.value)]),
      ["a", "b"].map((key) => [key, first, "1"])
    )
  }),
  syncLaw("a watcher gets each commit once, in order, with its cells, until it is removed", (sync) => {
    const write = makeWriter(sync)
    const received: Array<CommitRecord> = []
    const receivedByOther: Array<number> = []
    write(set("before", "1"))
    const stop = sync.watch((record) => received.push(record))
    const stopOther = sync.watch(({ version }) => receivedByOther.push(version))
    const versions = [write(set("a", "1")), write(set("a", "2"), set("b", "1")), write(deleteKey("a"))]
    write(deleteKey("absent"))
    assert.deepEqual(
      received.map(({ version }) => version),
      versions
    )
    assert.deepEqual(
      received.map(({ changes }) =>
        changes.map(({ after, before, key }) => [
          key,
          before && contentOf(before.value),
          after && contentOf(after.value)
        ])
      ),
      [
        [["a", undefined, "1"]],
        [
          ["a", "1", "2"],
          ["b", undefined, "1"]
        ],
        [["a", "2", undefined]]
      ]
    )
    stop()
    stop()
    const last = write(set("a", "3"))
    assert.equal(received.length, 3)
    assert.deepEqual(receivedByOther, [...versions, last])
    stopOther()
  }),
  syncLaw("if a watcher commits, all watchers get the commits in order", (sync) => {
    const write = makeWriter(sync)
    const first: Array<number> = []
    const second: Array<number> = []
    const stops = [
      sync.watch((record) => {
        first.push(record.version)
        if (record.changes[0]!.key === "ping") write(set("pong", "1"))
      }),
      sync.watch(({ version }) => second.push(version))
    ]
    const ping = write(set("ping", "1"))
    assert.deepEqual(first, [ping, ping + 1])
    assert.deepEqual(second, [ping, ping + 1])
    for (const stop of stops) stop()
  })
]
