/**
 * Tests that every store must pass for requests that depend on an earlier request of the same batch. The earlier one
 * has no version yet, so the later one names its position in the batch.
 */
import * as Effect from "effect/Effect"
import type { ReadCheck } from "../../src/core/commits/Commit.ts"
import { stampBytes } from "../../src/core/keys/KeyCodec.ts"
import { fromCounter } from "../../src/core/values/Value.ts"
import {
  add,
  append,
  assert,
  Client,
  expectCommitted,
  expectConflict,
  contents,
  deleteKey,
  deleteRange,
  keysIn,
  law,
  type Law,
  type RequestParts,
  expectRefused,
  set,
  versionOf
} from "./Law.ts"

const checksAfter = (index: number, ...keys: ReadonlyArray<string>): ReadonlyArray<ReadCheck> =>
  keys.map((key) => ({ key, version: 0, after: index }))

export const dependentLaws: ReadonlyArray<Law> = [
  law("a read may depend on an earlier request that wrote, added to or deleted its key", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      yield* client.write(set("d", "1"), set("r", "1"))
      const replies = yield* client.commit(
        { writes: [set("a", "1"), add("n", 2), deleteKey("d"), deleteKey("never"), deleteRange("r", "s")] },
        { reads: checksAfter(0, "a", "n", "d", "never", "r"), writes: [set("b", "2")] }
      )
      replies.forEach(expectCommitted)
      assert.deepEqual(yield* contents(store, "a", "n", "d", "r", "b"), ["1", 2, undefined, undefined, "2"])
    })
  ),
  law("a read may depend on an earlier request that appended its key", ({ store }) =>
    Effect.gen(function* () {
      const key = `q${stampBytes((yield* versionOf(store)) + 1, 0)}`
      const replies = yield* new Client(store, "one").commit(
        { writes: [append("q", 0, "1")] },
        { reads: checksAfter(0, key), writes: [set("a", "1")] }
      )
      replies.forEach(expectCommitted)
    })
  ),
  law("a read conflicts if another request wrote its key after the one that it depends on", ({ store }) =>
    Effect.gen(function* () {
      const replies = yield* new Client(store, "one").commit(
        { writes: [set("a", "1")] },
        { writes: [set("a", "2")] },
        { reads: checksAfter(0, "a"), writes: [set("b", "1")] },
        { reads: checksAfter(1, "a"), writes: [set("c", "1")] }
      )
      const [first, second] = [expectCommitted(replies[0]), expectCommitted(replies[1])]
      const conflictReply = expectConflict(replies[2])
      assert.deepEqual(conflictReply.keys, [{ key: "a", expected: first, actual: second }])
      assert.equal(conflictReply.dependsOn, undefined)
      expectCommitted(replies[3])
      assert.deepEqual(yield* contents(store, "b", "c"), [undefined, "1"])
    })
  ),
  law("a read conflicts if its key was deleted or created in between", ({ store }) =>
    Effect.gen(function* () {
      const replies = yield* new Client(store, "one").commit(
        { writes: [set("a", "1"), deleteKey("b")] },
        { writes: [deleteKey("a"), set("b", "1")] },
        { reads: checksAfter(0, "a"), writes: [set("x", "1")] },
        { reads: checksAfter(0, "b"), writes: [set("x", "2")] }
      )
      assert.deepEqual(expectConflict(replies[2]).keys, [
        { key: "a", expected: expectCommitted(replies[0]), actual: 0 }
      ])
      assert.deepEqual(expectConflict(replies[3]).keys, [
        { key: "b", expected: 0, actual: expectCommitted(replies[1]) }
      ])
    })
  ),
  law("a request conflicts if one that it depends on had no effect, and the reply names that one", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      yield* client.write(set("a", "0"))
      const replies = yield* client.commit(
        { writes: [set("ok", "1")] },
        { reads: [{ key: "a", version: 0 }], writes: [set("a", "1")] },
        { writes: [add("a", 1)] },
        { reads: checksAfter(1, "a"), writes: [set("b", "1")] },
        { reads: checksAfter(2, "a"), writes: [set("c", "1")] },
        { reads: [...checksAfter(3, "b"), ...checksAfter(0, "ok")], writes: [set("d", "1")] },
        { reads: checksAfter(0, "ok"), writes: [set("e", "1")] }
      )
      assert.deepEqual(
        replies.map(({ _tag }) => _tag),
        ["Committed", "Conflict", "Refused", "Conflict", "Conflict", "Conflict", "Committed"]
      )
      assert.deepEqual(
        [3, 4, 5].map((i) => expectConflict(replies[i]).dependsOn),
        [1, 2, 3]
      )
      assert.deepEqual(
        [3, 4, 5].map((i) => expectConflict(replies[i]).keys),
        [[], [], []]
      )
      assert.deepEqual(yield* contents(store, "a", "b", "c", "d", "e"), ["0", undefined, undefined, undefined, "1"])
    })
  ),
  law("many requests on one key, each dependent on the one before, all take effect", ({ store }) =>
    Effect.gen(function* () {
      const length = Math.min(50, store.capabilities.limits.batchRequests)
      const chain = Array.from({ length }, (_, i): RequestParts => ({
        reads: i === 0 ? [{ key: "n", version: 0 }] : checksAfter(i - 1, "n"),
        writes: [set("n", fromCounter(i + 1))]
      }))
      const begin = yield* versionOf(store)
      const replies = yield* new Client(store, "one").commit(...chain)
      assert.deepEqual(
        replies.map(expectCommitted),
        chain.map((_, i) => begin + 1 + i)
      )
      assert.deepEqual(yield* contents(store, "n"), [length])
    })
  ),
  law("if a request has no effect, neither have those that depend on it, but all others have", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const requests = Array.from({ length: 10 }, (_, i): RequestParts => ({
        reads: i === 0 ? [] : checksAfter(i - 1, "n"),
        writes: [set("n", `${i}`), set(`k${i}`, "1")]
      }))
      const withOneConflict = requests.map((link, i): RequestParts =>
        i === 4 ? { ...link, reads: [...link.reads!, { key: "n", version: 0 }] } : link
      )
      const replies = yield* client.commit(...withOneConflict, { writes: [set("other", "1")] })
      assert.deepEqual(
        replies.map(({ _tag }) => _tag === "Committed"),
        [true, true, true, true, false, false, false, false, false, false, true]
      )
      assert.deepEqual(yield* contents(store, "n", "other"), ["3", "1"])
    })
  ),
  law("a check that depends on its own request, a later one or a missing one is refused", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      for (const invalidIndex of [1, 2, -1, 0.5]) {
        const replies = yield* client.commit(
          { writes: [set("a", "1")] },
          { reads: checksAfter(invalidIndex, "a"), writes: [set("b", "1")] },
          {
            ranges: [
              {
                start: "a",
                end: "b",
                version: 0,
                after: invalidIndex === 1 ? 2 : invalidIndex === 2 ? 3 : invalidIndex
              }
            ],
            writes: [set("b", "1")]
          }
        )
        expectRefused(replies[1], "InvalidInput")
        expectRefused(replies[2], "InvalidInput")
      }
      assert.deepEqual(yield* keysIn(store), ["a"])
    })
  ),
  law("a range read may depend on earlier requests of its batch, and includes their writes", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const version = yield* client.write(set("q1", "1"))
      const replies = yield* client.commit(
        { writes: [set("q2", "1"), append("q", 0, "x")] },
        { writes: [deleteKey("q1")] },
        { ranges: [{ start: "q", end: "r", version, after: 1 }], writes: [set("q3", "1")] },
        { ranges: [{ start: "q", end: "r", version, after: 2 }], writes: [set("done", "1")] }
      )
      replies.forEach(expectCommitted)
    })
  ),
  law("a dependent range read conflicts with writes after the request that it depends on", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const version = yield* client.write(set("q1", "1"))
      const replies = yield* client.commit(
        { writes: [set("q2", "1")] },
        { writes: [set("q3", "1")] },
        { ranges: [{ start: "q", end: "r", version, after: 0 }], writes: [set("x", "1")] },
        { ranges: [{ start: "q", end: "q3", version, after: 0 }], writes: [set("y", "1")] }
      )
      assert.deepEqual(expectConflict(replies[2]).ranges, [{ start: "q", end: "r", expected: version }])
      expectCommitted(replies[3])
    })
  ),
  law("a dependent range read conflicts with writes of others before the batch", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const version = yield* client.write(set("q1", "1"))
      const entries = [{ key: "q1", version }]
      yield* new Client(store, "other").write(set("q5", "1"))
      const replies = yield* client.commit(
        { writes: [set("q2", "1")] },
        { ranges: [{ start: "q", end: "r", version, after: 0, entries }], writes: [set("x", "1")] },
        { ranges: [{ start: "q", end: "q5", version, after: 0, entries }], writes: [set("y", "1")] }
      )
      expectConflict(replies[1])
      expectCommitted(replies[2])
    })
  ),
  law("a dependent range read conflicts if an earlier writer in the range had no effect", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const version = yield* client.write(set("q1", "1"))
      const outdatedReads = [{ key: "q1", version: 0 }]
      const replies = yield* client.commit(
        { reads: outdatedReads, writes: [set("elsewhere", "1")] },
        { writes: [set("q2", "1")] },
        { ranges: [{ start: "q", end: "r", version, after: 1 }], writes: [set("x", "1")] },
        { reads: outdatedReads, writes: [set("q3", "1")] },
        { ranges: [{ start: "q", end: "r", version, after: 3 }], writes: [set("y", "1")] },
        { ranges: [{ start: "q", end: "q3", version, after: 3 }], writes: [set("z", "1")] },
        { reads: outdatedReads, writes: [deleteRange("p", "q2")] },
        { ranges: [{ start: "q", end: "q3", version, after: 6 }], writes: [set("z", "2")] },
        { reads: outdatedReads, writes: [append("q", 0, "1")] },
        { ranges: [{ start: "q2", end: "q3", version, after: 8 }], writes: [set("z", "3")] }
      )
      expectCommitted(replies[2])
      assert.equal(expectConflict(replies[4]).dependsOn, 3)
      expectCommitted(replies[5])
      assert.equal(expectConflict(replies[7]).dependsOn, 6)
      assert.equal(expectConflict(replies[9]).dependsOn, 8)
      assert.deepEqual(yield* contents(store, "x", "y", "z"), ["1", undefined, "1"])
    })
  ),
  law("dependent requests that are sent again get the same versions and change nothing", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* versionOf(store)
      const chain = [
        client.request(base, { writes: [set("a", "1"), add("n", 1)] }),
        client.request(base, { reads: checksAfter(0, "a"), writes: [set("a", "2"), add("n", 1)] }),
        client.request(base, { reads: checksAfter(1, "a"), writes: [deleteKey("a"), add("n", 1)] })
      ]
      const first = yield* store.commit(chain)
      const again = yield* store.commit(chain)
      assert.deepEqual(again.map(expectCommitted), first.map(expectCommitted))
      assert.deepEqual(yield* contents(store, "a", "n"), [undefined, 3])
      assert.equal(yield* versionOf(store), expectCommitted(first[2]))
    })
  ),
  law("a dependent request that is sent again after earlier ones took effect takes effect once", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* versionOf(store)
      const first = client.request(base, { writes: [set("a", "1"), add("n", 1)] })
      const second = client.request(base, { reads: checksAfter(0, "a"), writes: [set("b", "1"), add("n", 1)] })
      const [conflictReply] = yield* store.commit([first])
      const replies = yield* store.commit([first, second])
      assert.equal(expectCommitted(replies[0]), expectCommitted(conflictReply))
      expectCommitted(replies[1])
      assert.deepEqual(yield* contents(store, "a", "b", "n"), ["1", "1", 2])
    })
  )
]
