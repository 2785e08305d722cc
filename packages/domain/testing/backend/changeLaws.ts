/**
 * Tests that every store must pass for its change stream, which gives a reader all commits after a version, in order.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Scheduler from "effect/Scheduler"
import * as Stream from "effect/Stream"
import type { CommitRecord, Gap } from "../../src/core/commits/Commit.ts"
import { stampBytes } from "../../src/core/keys/KeyCodec.ts"
import * as Version from "../../src/core/commits/Version.ts"
import { BatchMaker } from "./Histories.ts"
import { Model } from "./Model.ts"
import { Prng } from "../Prng.ts"
import { cellToArray, entryToArray } from "./values.ts"
import {
  add,
  append,
  assert,
  changesAfter,
  changesUpTo,
  Client,
  deleteKey,
  deleteRange,
  everything,
  law,
  type Law,
  lawWithSmallLimit,
  set,
  versionOf
} from "./Law.ts"

/** Returns a commit as `[version, [key, before, after]...]`. */
export const commitToArray = (change: unknown): unknown => {
  const { _tag, changes, version } = change as CommitRecord
  assert.equal(_tag, "Commit", `expected a commit, got ${JSON.stringify(change)}`)
  return [version, ...changes.map(({ after, before, key }) => [key, cellToArray(before), cellToArray(after)])]
}

export const changeLaws: ReadonlyArray<Law> = [
  law("a change stream has every commit once, in order, with the cells before and after", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const v = yield* versionOf(store)
      yield* client.write(set("b", "1"), set("a", "1"))
      yield* client.write(deleteKey("a"), set("b", "2"), deleteKey("absent"))
      yield* client.write(add("n", 2))
      yield* client.write(add("n", 3), append("q", 0, "x"))
      yield* client.write(deleteRange("b", "o"))
      const found = yield* changesAfter(store, v, 5)
      assert.deepEqual(found.map(commitToArray), [
        [v + 1, ["a", undefined, ["1", v + 1]], ["b", undefined, ["1", v + 1]]],
        [v + 2, ["a", ["1", v + 1], undefined], ["b", ["1", v + 1], ["2", v + 2]]],
        [v + 3, ["n", undefined, [2, v + 3]]],
        [v + 4, ["n", [2, v + 3], [5, v + 4]], [`q${stampBytes(v + 4, 0)}`, undefined, ["x", v + 4]]],
        [v + 5, ["b", ["2", v + 2], undefined], ["n", [5, v + 4], undefined]]
      ])
    })
  ),
  law("a commit in the stream has the id and the wall time of its request", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const v = yield* versionOf(store)
      const request = client.request(v, { writes: [set("a", "1")], atMillis: 1_234_567_890_123 })
      yield* store.commit([request])
      const [commit] = yield* changesAfter(store, v, 1)
      assert.deepEqual((commit as CommitRecord).id, request.id)
      assert.equal((commit as CommitRecord).atMillis, 1_234_567_890_123)
    })
  ),
  law("requests that change nothing and duplicates are not in the stream", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const v = yield* versionOf(store)
      const request = client.request(v, { writes: [set("a", "1")] })
      yield* store.commit([request])
      yield* store.commit([request])
      yield* client.commit(
        { reads: [{ key: "a", version: 9 }], writes: [set("a", "2")] },
        { writes: [deleteKey("x")] },
        { writes: [add("a", 1)] }
      )
      yield* store.outcome({ client: "never".padEnd(22), sequence: 0 })
      yield* client.write(set("b", "1"))
      const found = yield* changesAfter(store, v, 2)
      assert.deepEqual(
        found.map((change) => (change as CommitRecord).changes.map(({ key }) => key)),
        [["a"], ["b"]]
      )
    })
  ),
  law("a stream can start after any version", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const v = yield* versionOf(store)
      for (let i = 1; i <= 6; i++) yield* client.write(set("a", `${i}`))
      const all = (yield* changesUpTo(store, v, v + 6)).map(commitToArray)
      assert.equal(all.length, 6)
      for (let from = 0; from < 6; from++)
        assert.deepEqual((yield* changesUpTo(store, v + from, v + 6)).map(commitToArray), all.slice(from))
    })
  ),
  law("a stream has all commits after the requested version, not only those since the subscription", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const from = yield* versionOf(store)
      yield* client.write(set("a", "0"))
      const fiber = yield* Effect.forkChild(changesAfter(store, from, 10))
      for (let i = 1; i < 10; i++) {
        yield* client.write(set("a", `${i}`))
        yield* Effect.yieldNow
      }
      const found = yield* Fiber.join(fiber)
      assert.deepEqual(
        found.map((change) => (change as CommitRecord).version),
        Array.from({ length: 10 }, (_, i) => from + 1 + i)
      )
    })
  ),
  law("a stream that is up to date continues with the next commit", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      for (let i = 0; i < 5; i++) {
        const from = yield* versionOf(store)
        const fiber = yield* Effect.forkChild(changesAfter(store, from, 1))
        for (let k = 0; k < 3; k++) yield* Effect.yieldNow
        if (i % 2 === 0) yield* Effect.sleep("2 millis")
        const version = yield* client.write(set("a", `${i}`))
        assert.deepEqual(
          (yield* Fiber.join(fiber)).map((change) => (change as CommitRecord).version),
          [version]
        )
      }
    })
  ),
  law("a stream misses no commit between its last read and its wait, wherever fibers switch", ({ scale, store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      for (let i = 0; i < 120 * scale; i++) {
        const from = yield* versionOf(store)
        // Steps until the scheduler switches fibers. With fewer than 3, an Effect makes no progress.
        const follower = Effect.provideService(changesAfter(store, from, 1), Scheduler.MaxOpsBeforeYield, 3 + (i % 6))
        const fiber = yield* Effect.forkChild(follower)
        for (let k = 0; k < i % 40; k++) yield* Effect.yieldNow
        const version = yield* client.write(set("a", `${i}`))
        assert.deepEqual(
          (yield* Fiber.join(fiber)).map((change) => (change as CommitRecord).version),
          [version]
        )
      }
    })
  ),
  law("several streams each have all commits", ({ store }) =>
    Effect.gen(function* () {
      const from = yield* versionOf(store)
      const fibers = yield* Effect.forEach([0, 1, 2], () => Effect.forkChild(changesAfter(store, from, 8)))
      yield* Effect.forEach([0, 1, 2, 3, 4, 5, 6, 7], (i) => new Client(store, `c${i}`).write(set(`k${i}`, "1")), {
        concurrency: "unbounded"
      })
      for (const fiber of fibers) {
        assert.deepEqual(
          (yield* Fiber.join(fiber)).map((change) => (change as CommitRecord).version),
          Array.from({ length: 8 }, (_, i) => from + 1 + i)
        )
      }
    })
  ),
  law("a stream with ranges has only the keys within them, and a Progress in place of the rest", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const v = yield* versionOf(store)
      yield* client.write(set("a", "1"))
      yield* client.write(set("b", "1"), set("c", "1"), set("z", "1"))
      yield* client.write(set("a", "2"), set("y", "1"))
      yield* client.write(deleteRange("a", "c"))
      yield* client.write(set("x", "1"))
      const ranges = [
        { start: "b", end: "c" },
        { start: "z", end: "zz" }
      ]
      const found = yield* changesUpTo(store, v, v + 5, { ranges })
      assert.deepEqual(found.map(commitToArray), [
        [v + 2, ["b", undefined, ["1", v + 2]], ["z", undefined, ["1", v + 2]]],
        [v + 4, ["b", ["1", v + 2], undefined]]
      ])
    })
  ),
  law("a Progress never skips a matching commit", ({ seed, store }) =>
    Effect.gen(function* () {
      const draw = new Prng(seed)
      const client = new Client(store, "one")
      const v = yield* versionOf(store)
      const matching: Array<number> = []
      const fiber = yield* Effect.forkChild(
        store.changes({ from: v, ranges: [{ start: "m", end: "n" }], values: false }).pipe(
          Stream.takeUntil((change) => change._tag === "Commit" && change.changes[0]!.key === "mend"),
          Stream.runCollect
        )
      )
      for (let i = 0; i < 40; i++) {
        const key = draw.pick(["m1", "a", "z"])
        const version = yield* client.write(set(key, `${i}`))
        if (key === "m1") matching.push(version)
        if (draw.chance(0.3)) yield* Effect.yieldNow
      }
      matching.push(yield* client.write(set("mend", "1")))
      const found = yield* Fiber.join(fiber)
      let last = v
      for (const change of found) {
        if (change._tag === "Gap") assert.fail(`a gap after ${change.from}`)
        assert.ok(change.version > last || (change._tag === "Progress" && change.version >= last), "versions rise")
        last = change.version
      }
      assert.deepEqual(
        found.filter(({ _tag }) => _tag === "Commit").map((change) => (change as CommitRecord).version),
        matching
      )
    })
  ),
  law("without values, a commit has only its keys", ({ store }) =>
    Effect.gen(function* () {
      const v = yield* new Client(store, "one").write(set("a", "1"))
      yield* new Client(store, "two").write(set("a", "2"), set("b", "1"))
      const [commit] = yield* changesAfter(store, v, 1, { values: false })
      assert.deepEqual(
        (commit as CommitRecord).changes.map(({ after, before, key }) => [key, before, after]),
        [
          ["a", undefined, undefined],
          ["b", undefined, undefined]
        ]
      )
    })
  ),
  law("a stream from a future version has a gap to the current one", ({ store }) =>
    Effect.gen(function* () {
      const v = yield* new Client(store, "one").write(set("a", "1"))
      for (const from of [v + 5, Version.nextEpoch(v)]) {
        const [gap] = yield* changesAfter(store, from, 1)
        assert.deepEqual(gap, { _tag: "Gap", from, to: v, reason: "epoch" })
      }
    })
  ),
  lawWithSmallLimit(
    "commits that the store has forgotten are a gap, and the stream continues after it",
    "recentCommits",
    ({ store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        const v = yield* versionOf(store)
        const { recentCommits } = store.capabilities.limits
        for (let i = 0; i < recentCommits + 5; i++) yield* client.write(set("a", `${i}`))
        const now = yield* versionOf(store)
        let next = -1
        // The gap could include an earlier commit, so the commit comes after it.
        const [gap, commit] = yield* store.changes({ from: v, values: true }).pipe(
          Stream.tap((change) =>
            change._tag === "Gap" ? Effect.map(client.write(set("b", "1")), (at) => (next = at)) : Effect.void
          ),
          Stream.take(2),
          Stream.runCollect
        )
        assert.deepEqual(gap, { _tag: "Gap", from: v, to: (gap as Gap).to, reason: "trimmed" })
        assert.ok((gap as Gap).to >= now, "a gap ends where the state can be read again")
        assert.equal((commit as CommitRecord).version, next)
      })
  ),
  lawWithSmallLimit("the last recentCommits commits are available without a gap", "recentCommits", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const { recentCommits } = store.capabilities.limits
      for (let i = 0; i < recentCommits + 5; i++) yield* client.write(set("a", `${i}`))
      const now = yield* versionOf(store)
      const found = yield* changesUpTo(store, now - recentCommits, now)
      assert.deepEqual(
        found.map((change) => (change as CommitRecord).version),
        Array.from({ length: recentCommits }, (_, i) => now - recentCommits + 1 + i)
      )
    })
  ),
  {
    name: "a stream from an older epoch begins with a gap",
    skip: (_, { newEpoch }) => (newEpoch === undefined ? "the suite was given no way to open a new epoch" : undefined),
    run: ({ newEpoch, store }) =>
      Effect.gen(function* () {
        const v = yield* new Client(store, "one").write(set("a", "1"))
        const again = yield* newEpoch!
        const [gap] = yield* changesAfter(again, v, 1)
        assert.deepEqual(gap, { _tag: "Gap", from: v, to: yield* versionOf(again), reason: "epoch" })
      })
  },
  law("the changes of a random history, applied in order, give the contents of the store", ({ seed, store }) =>
    Effect.gen(function* () {
      const begin = yield* versionOf(store)
      const model = new Model(store.capabilities.limits, begin)
      const maker = new BatchMaker(model, new Prng(seed), "fold")
      for (let i = 0; i < 40 && model.version - begin < model.limits.recentCommits - 10; i++) {
        const batch = maker.nextBatch()
        model.commit(batch)
        yield* store.commit(batch)
      }
      const cells = new Map<string, ReturnType<typeof cellToArray>>()
      for (const change of yield* changesUpTo(store, begin, yield* versionOf(store))) {
        for (const { after, before, key } of (change as CommitRecord).changes) {
          assert.deepEqual(cellToArray(before), cells.get(key), `the cell before a change of ${JSON.stringify(key)}`)
          if (after === undefined) cells.delete(key)
          else cells.set(key, cellToArray(after))
        }
      }
      const { ranges } = yield* store.read({ keys: [], ranges: [everything] })
      assert.deepEqual(
        ranges[0]!.map(entryToArray),
        [...cells].sort(([a], [b]) => (a < b ? -1 : 1)).map(([key, cell]) => [key, ...cell!])
      )
    })
  )
]
