/**
 * Tests that every store must pass for additions to counters, for appends, and for the limits of requests. An append
 * creates a key that contains the version of its commit, so concurrent appends never conflict.
 */
import * as Effect from "effect/Effect"
import type { Reply } from "../../src/core/commits/Commit.ts"
import { stampBytes } from "../../src/core/keys/KeyCodec.ts"
import { fromCounter } from "../../src/core/values/Value.ts"
import { contentOf } from "./values.ts"
import {
  add,
  append,
  assert,
  Client,
  expectCommitted,
  contents,
  count,
  deleteKey,
  keysIn,
  law,
  type Law,
  lawWithSmallLimit,
  expectExceeded,
  expectRefused,
  set,
  take,
  versionOf
} from "./Law.ts"

const sumsOf = (reply: Reply) => (reply._tag === "Committed" ? reply.sums : reply._tag)

export const counterLaws: ReadonlyArray<Law> = [
  law("an addition to an absent cell starts at 0, and additions of one request add up", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      yield* client.write(add("n", 5), add("n", -2), add("m", 0))
      assert.deepEqual(yield* contents(store, "n", "m"), [3, 0])
      yield* client.write(set("n", fromCounter(10)), add("n", 1), deleteKey("m"), add("m", 4))
      assert.deepEqual(yield* contents(store, "n", "m"), [11, 4])
    })
  ),
  law("additions read nothing, so concurrent ones all count", ({ store }) =>
    Effect.gen(function* () {
      const base = yield* versionOf(store)
      yield* Effect.forEach(
        Array.from({ length: 20 }, (_, i) => new Client(store, `c${i}`)),
        (client, i) =>
          Effect.gen(function* () {
            for (let k = 0; k < 5; k++)
              expectCommitted((yield* store.commit([client.request(base, { writes: [add("n", i)] })]))[0])
          }),
        { concurrency: "unbounded", discard: true }
      )
      assert.deepEqual(yield* contents(store, "n"), [950])
    })
  ),
  law("a reply has the sum after each addition of its request, and none for a count", ({ store }) =>
    Effect.gen(function* () {
      const [max, min] = [Number.MAX_SAFE_INTEGER, Number.MIN_SAFE_INTEGER]
      const client = new Client(store, "one")
      for (const [writes, sums] of [
        [[add("n", 5)], [5]],
        [
          [add("n", -7), add("m", 0)],
          [-2, 0]
        ],
        [
          [add("max", max), add("min", min)],
          [max, min]
        ],
        [[count("size", 0, 1), set("q1", "a")], undefined],
        [[count("size", 0, 1), set("q2", "b"), add("n", 3), take("q", 1)], [1]],
        [
          [add("n", 1), add("n", 1), set("n", fromCounter(10)), add("n", 1)],
          [2, 3, 11]
        ],
        [[add("gone", 4), deleteKey("gone")], [4]]
      ] as const)
        assert.deepEqual(sumsOf(yield* client.commitOne({ writes })), sums)
    })
  ),
  law("each request of a batch gets its own sums, whatever happens to the others", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      yield* client.write(set("a", "text"))
      const increment = { writes: [add("n", 1)] }
      const accepted = yield* client.commit(increment, { writes: [set("b", "text")] }, increment)
      assert.deepEqual(accepted.map(sumsOf), [[1], undefined, [2]])
      const mixed = yield* client.commit(
        { writes: [add("n", 0.5)] },
        { writes: [add("n", 10), add("a", 1)] },
        { ...increment, reads: [{ key: "a", version: 0 }] },
        increment
      )
      assert.deepEqual(mixed.map(sumsOf), ["Refused", "Refused", "Conflict", [3]])
    })
  ),
  law("concurrent additions of 1 each get a distinct sum", ({ store }) =>
    Effect.gen(function* () {
      const clients = Array.from({ length: 8 }, (_, i) => new Client(store, `c${i}`))
      const replies = yield* Effect.forEach(clients, (client) => client.commitOne({ writes: [add("n", 1)] }), {
        concurrency: "unbounded"
      })
      assert.deepEqual(
        replies.toSorted((a, b) => expectCommitted(a) - expectCommitted(b)).map(sumsOf),
        clients.map((_, i) => [i + 1])
      )
    })
  ),
  law("a request that is sent again gets no sums", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* versionOf(store)
      const increment = () => client.request(base, { writes: [add("n", 1)] })
      const [first, second] = [increment(), increment()]
      assert.deepEqual((yield* store.commit([first])).map(sumsOf), [[1]])
      assert.deepEqual((yield* store.commit([first, second])).map(sumsOf), [undefined, [2]])
    })
  ),
  law("an addition to a cell that is no counter is refused, with its whole request", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      yield* client.write(set("a", "text"))
      expectRefused(yield* client.commitOne({ writes: [set("b", "1"), add("a", 1)] }), "InvalidInput")
      expectRefused(yield* client.commitOne({ writes: [set("b", "text"), add("b", 1)] }), "InvalidInput")
      assert.deepEqual(yield* contents(store, "a", "b"), ["text", undefined])
    })
  ),
  law("a sum beyond the safe integers is refused, and the largest one is exact", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      yield* client.write(add("n", Number.MAX_SAFE_INTEGER), add("m", Number.MIN_SAFE_INTEGER))
      expectRefused(yield* client.commitOne({ writes: [add("n", 1)] }), "InvalidInput")
      expectRefused(yield* client.commitOne({ writes: [add("m", -1)] }), "InvalidInput")
      expectRefused(
        yield* client.commitOne({ writes: [add("k", Number.MAX_SAFE_INTEGER), add("k", 1)] }),
        "InvalidInput"
      )
      assert.deepEqual(yield* contents(store, "n", "m", "k"), [
        Number.MAX_SAFE_INTEGER,
        Number.MIN_SAFE_INTEGER,
        undefined
      ])
      yield* client.write(add("n", -1))
      assert.deepEqual(yield* contents(store, "n"), [Number.MAX_SAFE_INTEGER - 1])
    })
  ),
  law("a count adds its delta, plus 1 for each absent key among its next sets and deletions", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      yield* client.write(set("a", "1"), set("d", "1"))
      const counted = [set("a", "2"), set("b", "2"), deleteKey("c"), set("d", "2"), set("e", "2")]
      yield* client.write(deleteKey("d"), set("e", "1"), count("n", 10, 5), ...counted, set("f", "2"))
      yield* client.write(count("m", 0, 9), set("g", "1"), add("h", 1), set("i", "1"))
      assert.deepEqual(yield* contents(store, "n", "m", "a", "b", "c"), [13, 1, "2", "2", undefined])
    })
  ),
  law("a count of 0 leaves its counter as it is", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const version = yield* client.write(count("n", 0, 1), set("a", "1"))
      yield* client.write(count("n", 0, 1), set("a", "2"), count("m", -1, 1), set("b", "1"))
      assert.deepEqual(yield* contents(store, "n", "m"), [1, undefined])
      assert.equal((yield* store.read({ keys: ["n"], ranges: [] })).cells[0]?.version, version)
    })
  ),
  law("concurrent counts of the same new key count it once, and don't conflict", ({ store }) =>
    Effect.gen(function* () {
      const write = (name: string) => new Client(store, name).write(count("n", 0, 1), set("a", name))
      yield* Effect.forEach(["one", "two", "three"], write, { concurrency: "unbounded" })
      assert.deepEqual(yield* contents(store, "n"), [1])
    })
  ),
  law("a count whose length is no whole number is refused", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      for (const length of [0.5, -1, NaN])
        expectRefused(yield* client.commitOne({ writes: [count("n", 1, length)] }), "InvalidInput")
    })
  ),
  law("a delta that is no safe integer is refused", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      for (const delta of [0.5, NaN, Infinity, 2 ** 53])
        expectRefused(yield* client.commitOne({ writes: [add("n", delta)] }), "InvalidInput")
      assert.deepEqual(yield* contents(store, "n"), [undefined])
    })
  )
]

export const appendLaws: ReadonlyArray<Law> = [
  law("an appended key consists of prefix, stamp (version and index) and suffix", ({ store }) =>
    Effect.gen(function* () {
      const version = yield* new Client(store, "one").write(
        append("q", 0, "a"),
        append("q", 7, "b", "s"),
        append("r", 7, "c")
      )
      const keys = [`q${stampBytes(version, 0)}`, `q${stampBytes(version, 7)}s`, `r${stampBytes(version, 7)}`]
      assert.deepEqual(yield* keysIn(store), keys)
      assert.deepEqual(yield* contents(store, ...keys), ["a", "b", "c"])
    })
  ),
  law("appended keys are sorted by commit, then by index", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      yield* client.write(append("q", 1, "1"), append("q", 0, "0"), append("q", 300, "2"))
      yield* client.commit(
        { writes: [append("q", 0, "3")] },
        { writes: [append("q", 0, "4"), append("q", 65_535, "5")] }
      )
      yield* client.write(append("q", 0, "6"))
      const { ranges } = yield* store.read({ keys: [], ranges: [{ start: "q", end: "r" }] })
      assert.deepEqual(
        ranges[0]!.map(({ cell }) => contentOf(cell.value)),
        ["0", "1", "2", "3", "4", "5", "6"]
      )
    })
  ),
  law("appends never conflict, so all concurrent ones take effect", ({ store }) =>
    Effect.gen(function* () {
      const base = yield* versionOf(store)
      yield* Effect.forEach(
        Array.from({ length: 20 }, (_, i) => new Client(store, `c${i}`)),
        (client) =>
          Effect.gen(function* () {
            for (let k = 0; k < 5; k++)
              expectCommitted((yield* store.commit([client.request(base, { writes: [append("q", 0, "x")] })]))[0])
          }),
        { concurrency: "unbounded", discard: true }
      )
      assert.equal((yield* keysIn(store)).length, 100)
    })
  ),
  law("an append has its own version, also beside requests that change nothing", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const begin = yield* versionOf(store)
      const replies = yield* client.commit(
        { writes: [deleteKey("x")] },
        { reads: [{ key: "x", version: 9 }], writes: [append("q", 0, "no")] },
        { writes: [append("q", 0, "yes")] }
      )
      assert.equal(expectCommitted(replies[2]), begin + 1)
      assert.deepEqual(yield* keysIn(store), [`q${stampBytes(begin + 1, 0)}`])
    })
  ),
  law("an index that is no integer from 0 to 65,535 is refused", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      for (const index of [-1, 65_536, 0.5, NaN])
        expectRefused(yield* client.commitOne({ writes: [append("q", index, "x")] }), "InvalidInput")
      assert.deepEqual(yield* keysIn(store), [])
    })
  ),
  law("two appends of one key in a request are refused, because one would be lost", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      expectRefused(yield* client.commitOne({ writes: [append("q", 0, "x"), append("q", 0, "y")] }), "InvalidInput")
      yield* client.write(append("q", 0, "x", "1"), append("q", 0, "y", "2"))
      assert.equal((yield* keysIn(store)).length, 2)
    })
  )
]

export const limitLaws: ReadonlyArray<Law> = [
  law("a key or value above its limit is refused, one at the limit is accepted", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const { keyBytes, requestBytes, valueBytes } = store.capabilities.limits
      const key = "k".repeat(keyBytes)
      expectCommitted(yield* client.commitOne({ writes: [set(key, "1"), append("a".repeat(keyBytes - 11), 0, "x")] }))
      for (const invalid of [
        set(`${key}k`, "1"),
        deleteKey(`${key}k`),
        add(`${key}k`, 1),
        append("a".repeat(keyBytes - 11), 0, "x", "y")
      ]) {
        expectExceeded(yield* client.commitOne({ writes: [set("other", "1"), invalid] }), store, "keyBytes")
      }
      expectExceeded(
        yield* client.commitOne({ reads: [{ key: `${key}k`, version: 0 }], writes: [set("other", "1")] }),
        store,
        "keyBytes"
      )
      assert.deepEqual(yield* contents(store, "other"), [undefined])
      if (valueBytes + 10 > requestBytes) return
      expectCommitted(yield* client.commitOne({ writes: [set("v", "x".repeat(valueBytes - 3))] }))
      expectExceeded(yield* client.commitOne({ writes: [set("v", "x".repeat(valueBytes - 2))] }), store, "valueBytes")
      assert.equal((yield* contents(store, "v"))[0], "x".repeat(valueBytes - 3))
    })
  ),
  lawWithSmallLimit(
    "more than requestWrites writes are refused, and exactly as many are accepted",
    "requestWrites",
    ({ store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        const writes = Array.from({ length: store.capabilities.limits.requestWrites + 1 }, (_, i) => set(`k${i}`, "1"))
        expectExceeded(yield* client.commitOne({ writes }), store, "requestWrites")
        assert.deepEqual(yield* keysIn(store), [])
        expectCommitted(yield* client.commitOne({ writes: writes.slice(1) }))
      })
  ),
  lawWithSmallLimit("a batch of more than batchRequests requests is refused as a whole", "batchRequests", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const requests = Array.from({ length: store.capabilities.limits.batchRequests + 1 }, (_, i) => ({
        writes: [set(`k${i}`, "1")]
      }))
      for (const reply of yield* client.commit(...requests)) expectExceeded(reply, store, "batchRequests")
      assert.deepEqual(yield* keysIn(store), [])
      for (const reply of yield* client.commit(...requests.slice(1))) expectCommitted(reply)
    })
  ),
  law("a request of more than requestBytes bytes is refused", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const { keyBytes, requestBytes, requestWrites } = store.capabilities.limits
      // All reads use one long key, so that only the size of the request exceeds a limit.
      const reads = Array.from({ length: Math.ceil(requestBytes / keyBytes) + 1 }, () => ({
        key: "k".repeat(keyBytes),
        version: 0
      }))
      if (reads.length > 10 * requestWrites) return
      expectExceeded(yield* client.commitOne({ reads, writes: [set("a", "1")] }), store, "requestBytes")
      assert.deepEqual(yield* keysIn(store), [])
    })
  ),
  law("a kind of write that the store does not know is refused", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      // A kind of write from a future version of the rules.
      const unknown = { _tag: "Multiply", key: "a", factor: 2 } as never
      expectRefused(yield* client.commitOne({ writes: [set("b", "1"), unknown] }), "InvalidInput")
      assert.deepEqual(yield* keysIn(store), [])
    })
  ),
  law("an invalid request leaves its id unused", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* versionOf(store)
      const invalid = client.request(base, { writes: [append("q", -1, "x")] })
      expectRefused((yield* store.commit([invalid]))[0], "InvalidInput")
      expectCommitted((yield* store.commit([{ ...invalid, writes: [set("a", "1")] }]))[0])
    })
  )
]
