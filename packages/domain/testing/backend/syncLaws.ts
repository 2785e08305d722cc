/**
 * Tests that every store with synchronous methods must pass. A snapshot keeps an old version readable, and a watcher is
 * called after each commit.
 */
import * as Effect from "effect/Effect"
import type { SyncLane } from "../../src/backend/Backend.ts"
import type { CommitRecord, CommitRequest, Write } from "../../src/core/commits/Commit.ts"
import { Prng } from "../Prng.ts"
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
  syncLaw("an open snapshot keeps its version, whatever is written or deleted later", (sync, _, seed) => {
    const write = makeWriter(sync)
    const prng = new Prng(seed)
    const state = new Map<string, string>()
    const openSnapshots: Array<{ readonly at: number; readonly cells: ReadonlyMap<string, string> }> = []
    const keys = ["a", "b", "c", "d", "e"]
    for (let i = 0; i < 300; i++) {
      const key = prng.pick(keys)
      if (prng.chance(0.1)) {
        write(deleteRange("b", "d"))
        for (const k of ["b", "c"]) state.delete(k)
      } else if (prng.chance(0.4)) {
        write(deleteKey(key))
        state.delete(key)
      } else {
        write(set(key, `${i}`))
        state.set(key, `${i}`)
      }
      if (prng.chance(0.3)) openSnapshots.push({ at: sync.openSnapshot(), cells: new Map(state) })
      for (const { at, cells } of openSnapshots) {
        assert.ok(sync.holds(at))
        const sorted = [...cells.keys()].sort()
        for (const k of keys) {
          const cell = sync.cellAt(k, at)
          assert.equal(cell && contentOf(cell.value), cells.get(k))
        }
        assert.deepEqual(
          sync.rangeAt(everything, at).map((entry) => [entry.key, contentOf(entry.cell.value)]),
          sorted.map((k) => [k, cells.get(k)])
        )
        assert.deepEqual(
          sync.rangeAt({ start: "b", end: "e", reverse: true, limit: 2 }, at).map((entry) => entry.key),
          sorted
            .filter((k) => k >= "b" && k < "e")
            .toReversed()
            .slice(0, 2)
        )
      }
      while (openSnapshots.length > 4)
        sync.closeSnapshot(openSnapshots.splice(prng.below(openSnapshots.length), 1)[0]!.at)
    }
    for (const { at } of openSnapshots) sync.closeSnapshot(at)
  }),
  syncLaw("a snapshot that is opened twice is kept until it is closed twice", (sync) => {
    const write = makeWriter(sync)
    write(set("a", "1"))
    const at = sync.openSnapshot()
    assert.equal(sync.openSnapshot(), at)
    write(set("a", "2"))
    sync.closeSnapshot(at)
    assert.equal(contentOf(sync.cellAt("a", at)!.value), "1")
    sync.closeSnapshot(at)
    write(set("a", "3"))
    assert.equal(sync.holds(at), false)
    assert.throws(() => sync.cellAt("a", at), RangeError)
    assert.throws(() => sync.rangeAt(everything, at), RangeError)
    sync.closeSnapshot(at)
  }),
  syncLaw("the current version can be read without a snapshot", (sync) => {
    const version = makeWriter(sync)(set("a", "1"))
    assert.ok(sync.holds(version))
    assert.equal(sync.cellAt("a", version)?.version, version)
    assert.deepEqual(
      sync.rangeAt(everything, version).map(({ key }) => key),
      ["a"]
    )
  }),
  syncLaw("a version without a snapshot is refused", (sync) => {
    const write = makeWriter(sync)
    const version = write(set("a", "1"))
    write(set("a", "2"))
    for (const at of [version, version + 10]) {
      assert.equal(sync.holds(at), false)
      assert.throws(() => sync.cellAt("a", at), RangeError)
    }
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
