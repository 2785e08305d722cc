/**
 * Tests that every store must pass after it was closed and opened again. Others test relaxed commits, which are
 * acknowledged earlier and may be lost in a power cut.
 */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../src/backend/StoreError.ts"
import { commitToArray } from "./changeLaws.ts"
import { entryToArray } from "./values.ts"
import {
  add,
  append,
  assert,
  changesAfter,
  changesUpTo,
  Client,
  expectCommitted,
  expectConflict,
  contents,
  deleteKey,
  deleteRange,
  everything,
  keysIn,
  law,
  type Law,
  maxSmallLimit,
  set,
  expectTooOld,
  versionOf
} from "./Law.ts"

const skipIfVolatile: Law["skip"] = (_, { reopen }) =>
  reopen === undefined ? "nothing is promised to survive" : undefined

export const durabilityLaws: ReadonlyArray<Law> = [
  {
    name: "a closed store fails each call with Closed, and writes nothing",
    skip: ({ durability, reach }) =>
      durability === "memory" && reach === "process" ? "the store has no file or connection to close" : undefined,
    run: Effect.fnUntraced(function* ({ close, reopen, store }) {
      const client = new Client(store, "one")
      const version = yield* client.write(set("a", "1"))
      const request = client.request(version, { writes: [set("a", "2")] })
      yield* close
      const calls: Record<string, Effect.Effect<unknown, StoreError>> = {
        read: store.read({ keys: ["a"], ranges: [] }),
        commit: store.commit([request]),
        outcome: store.outcome(request.id!),
        changes: Stream.runDrain(store.changes({ from: version, values: true })),
        ...(store.raiseEpoch && { raiseEpoch: store.raiseEpoch(version) })
      }
      for (const [name, call] of Object.entries(calls)) {
        const result = yield* Effect.match(call, { onSuccess: () => "success", onFailure: ({ reason }) => reason._tag })
        assert.equal(result, "Closed", `${name} has ended with ${result}`)
      }
      if (reopen !== undefined) assert.deepEqual(yield* contents(yield* reopen, "a"), ["1"])
    })
  },
  law("a relaxed commit is checked, visible, streamed and remembered like any other", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const other = new Client(store, "two")
      const start = yield* versionOf(store)
      const request = client.request(start, { writes: [set("a", "1"), add("n", 1)], durability: "relaxed" })
      assert.equal(expectCommitted((yield* store.commit([request]))[0]), start + 1)
      assert.deepEqual(yield* contents(store, "a", "n"), ["1", 1])
      // A mixed batch. Its durable request depends on the relaxed one.
      const [relaxed, durable, late] = yield* store.commit([
        client.request(start + 1, { writes: [set("a", "2")], durability: "relaxed" }),
        client.request(start + 1, { reads: [{ key: "a", version: 0, after: 0 }], writes: [set("b", "1")] }),
        other.request(start + 1, {
          reads: [{ key: "a", version: start + 1 }],
          writes: [deleteKey("a")],
          durability: "relaxed"
        })
      ])
      assert.deepEqual([expectCommitted(relaxed), expectCommitted(durable)], [start + 2, start + 3])
      expectConflict(late)
      assert.equal(
        expectCommitted((yield* store.commit([request]))[0]),
        start + 1,
        "the repeated request took effect again"
      )
      assert.deepEqual(yield* store.outcome(request.id!), { _tag: "Committed", version: start + 1 })
      assert.deepEqual((yield* changesAfter(store, start, 3)).map(commitToArray), [
        [start + 1, ["a", undefined, ["1", start + 1]], ["n", undefined, [1, start + 1]]],
        [start + 2, ["a", ["1", start + 1], ["2", start + 2]]],
        [start + 3, ["b", undefined, ["1", start + 3]]]
      ])
    })
  ),
  {
    name: "relaxed commits are still there after the store was closed and reopened",
    skip: skipIfVolatile,
    run: ({ reopen, store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        yield* client.write(set("a", "1"))
        yield* client.commitOne({ writes: [set("a", "2")], durability: "relaxed" })
        const version = expectCommitted(yield* client.commitOne({ writes: [add("n", 1)], durability: "relaxed" }))
        const again = yield* reopen!
        assert.equal(yield* versionOf(again), version)
        assert.deepEqual(yield* contents(again, "a", "n"), ["2", 1])
        assert.equal(yield* client.onStore(again).write(add("n", 1)), version + 1)
      })
  },
  {
    name: "a reopened store has everything that was acknowledged, at the same version",
    skip: skipIfVolatile,
    run: ({ reopen, store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        yield* client.write(set("a", "1"), set("b", "1"), add("n", 3), append("q", 0, "x"))
        const version = yield* client.write(deleteKey("b"), set("c", "2"))
        const before = yield* store.read({ keys: [], ranges: [everything] })
        const again = yield* reopen!
        const after = yield* again.read({ keys: [], ranges: [everything] })
        assert.equal(after.version, version)
        assert.deepEqual(after.ranges[0]!.map(entryToArray), before.ranges[0]!.map(entryToArray))
        const next = client.onStore(again)
        assert.equal(yield* next.write(add("n", 1)), version + 1)
        assert.deepEqual(yield* contents(again, "n", "b"), [4, undefined])
      })
  },
  {
    name: "a request that is sent again to a reopened store takes effect once",
    skip: skipIfVolatile,
    run: ({ reopen, store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        const base = yield* versionOf(store)
        // `done` tells the store that the client has the reply to `old`, so `old` is too old afterwards.
        const old = client.request(base, { writes: [add("n", 1)] })
        const done = client.request(base, { writes: [add("n", 1)], resolvedBelow: 1 })
        const conflicting = client.request(base, { reads: [{ key: "n", version: 9 }], writes: [set("x", "1")] })
        const unsent = client.request(base, { writes: [set("x", "1")] })
        const empty = client.request(base, { writes: [deleteKey("absent")] })
        const replies = yield* store.commit([old, done, conflicting, empty])
        // Asking for the outcome of a request that has not arrived rejects it permanently.
        yield* store.outcome(unsent.id!)
        const again = yield* reopen!
        assert.equal(expectCommitted((yield* again.commit([done]))[0]), expectCommitted(replies[1]))
        assert.equal(expectCommitted((yield* again.commit([empty]))[0]), expectCommitted(replies[3]))
        expectConflict((yield* again.commit([conflicting]))[0])
        expectConflict((yield* again.commit([unsent]))[0])
        expectTooOld((yield* again.commit([old]))[0])
        assert.deepEqual(yield* again.outcome(done.id!), { _tag: "Committed", version: expectCommitted(replies[1]) })
        assert.deepEqual(yield* again.outcome(conflicting.id!), { _tag: "Rejected" })
        assert.deepEqual(yield* contents(again, "n", "x"), [2, undefined])
      })
  },
  {
    name: "a reopened store never rejects a commit that it has forgotten, nor applies it again",
    skip: (capabilities, { reopen }) =>
      reopen === undefined || capabilities.limits.recentCommits > maxSmallLimit
        ? "the store forgets nothing, or only after many commits"
        : undefined,
    run: ({ reopen, store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        const other = new Client(store, "two")
        const late = client.request(yield* versionOf(store), { writes: [add("n", 1)] })
        expectCommitted((yield* store.commit([late]))[0])
        const { batchRequests, recentCommits } = store.capabilities.limits
        const batch = Array.from({ length: Math.min(batchRequests, recentCommits) }, () => ({ writes: [add("x", 1)] }))
        for (let left = 2 * recentCommits; left > 0; left -= batch.length) yield* other.commit(...batch)
        // The store still knows the client.
        yield* client.write(add("n", 1))
        yield* other.onStore(yield* reopen!).write(set("a", "1"))
        const again = yield* reopen!
        assert.notEqual((yield* again.outcome(late.id!))._tag, "Rejected")
        yield* again.commit([late])
        assert.deepEqual(yield* contents(again, "n"), [2])
      })
  },
  {
    name: "a change stream continues where it was after the store was reopened",
    skip: skipIfVolatile,
    run: ({ reopen, store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        const start = yield* versionOf(store)
        yield* client.write(set("a", "1"))
        yield* client.write(set("a", "2"), set("b", "1"))
        yield* client.write(deleteRange("a", "b"))
        const before = (yield* changesUpTo(store, start, start + 3)).map(commitToArray)
        const again = yield* reopen!
        yield* client.onStore(again).write(set("c", "1"))
        const after = (yield* changesUpTo(again, start, start + 4)).map(commitToArray)
        assert.deepEqual(after.slice(0, 3), before)
        assert.equal(after.length, 4)
        assert.deepEqual(yield* keysIn(again), ["b", "c"])
      })
  }
]
