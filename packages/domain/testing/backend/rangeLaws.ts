/**
 * Tests that every store must pass for ranges of keys: reading them, deleting them, and checking at a commit that
 * nothing in them has changed since they were read.
 */
import * as Effect from "effect/Effect"
import type { Range, RangeCheck, Write } from "../../src/core/commits/Commit.ts"
import type { Version } from "../../src/core/commits/Version.ts"
import type { StoreError } from "../../src/backend/StoreError.ts"
import {
  append,
  assert,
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
  lawWithSmallLimit,
  expectExceeded,
  set,
  type Store,
  versionOf
} from "./Law.ts"

const writeKeys = (client: Client, keys: ReadonlyArray<string>): Effect.Effect<Version, StoreError> =>
  client.write(...keys.map((key) => set(key, key)))

/** Reads a range and returns the check for it, with its entries. */
const readForCheck = (
  store: Store,
  { end, start }: Range,
  withEntries: boolean
): Effect.Effect<RangeCheck, StoreError> =>
  Effect.map(store.read({ keys: [], ranges: [{ start, end }] }), ({ ranges, version }) => ({
    start,
    end,
    version,
    ...(withEntries ? { entries: ranges[0]!.map(({ cell, key }) => ({ key, version: cell.version })) } : {})
  }))

/**
 * Makes a law about two requests. One checks the range from b to d, which it has read. The other one commits `writes`
 * first, in an earlier batch or in the same one. Then the first request must commit or conflict, as `expected`.
 */
const rangeCheckLaw = (what: string, expected: "is still valid" | "conflicts", ...writes: ReadonlyArray<Write>): Law =>
  law(`a checked range ${expected} if ${what}`, ({ store }) =>
    Effect.gen(function* () {
      for (const [withEntries, isSameBatch] of [
        [false, false],
        [true, false],
        [false, true],
        [true, true]
      ] as const) {
        const client = new Client(store, `c${withEntries}${isSameBatch}`)
        yield* client.write(deleteRange("a", "z"))
        yield* writeKeys(client, ["a", "b", "c", "cc", "d"])
        const base = yield* versionOf(store)
        const range = yield* readForCheck(store, { start: "b", end: "d" }, withEntries)
        const change = client.request(base, { writes })
        const check = client.request(base, { ranges: [range], writes: [set("x", "1")] })
        const replies = isSameBatch
          ? yield* store.commit([change, check])
          : [...(yield* store.commit([change])), ...(yield* store.commit([check]))]
        const changed = expectCommitted(replies[0])
        if (expected === "is still valid") expectCommitted(replies[1])
        else {
          const { keys, ranges, version } = expectConflict(replies[1])
          assert.deepEqual(ranges, [{ start: "b", end: "d", expected: range.version }])
          assert.deepEqual(keys, [])
          assert.equal(version, changed)
        }
      }
    })
  )

/** Makes the store forget all earlier commits. */
const makeStoreForget = (client: Client): Effect.Effect<void, StoreError> =>
  Effect.gen(function* () {
    const { recentCommits } = client.store.capabilities.limits
    for (let i = 0; i <= recentCommits; i++) yield* client.write(set("z", `${i}`))
  })

export const rangeLaws: ReadonlyArray<Law> = [
  law("a range has the keys from start (inclusive) to end (exclusive), in byte order", ({ store }) =>
    Effect.gen(function* () {
      yield* writeKeys(new Client(store, "one"), ["c", "a", "b\0", "b", "d", "ba"])
      assert.deepEqual(yield* keysIn(store, { start: "b", end: "d" }), ["b", "b\0", "ba", "c"])
      assert.deepEqual(yield* keysIn(store, { start: "b\0", end: "c" }), ["b\0", "ba"])
      assert.deepEqual(yield* keysIn(store, { start: "", end: "a" }), [])
      assert.deepEqual(yield* keysIn(store, { start: "a", end: "a\0" }), ["a"])
    })
  ),
  law("a range is empty if its end is not above its start", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      yield* writeKeys(client, ["a", "b", "c"])
      for (const range of [
        { start: "b", end: "b" },
        { start: "c", end: "a" }
      ]) {
        assert.deepEqual(yield* keysIn(store, range), [])
        assert.deepEqual(yield* keysIn(store, { ...range, reverse: true }), [])
        yield* client.write(deleteRange(range.start, range.end))
      }
      assert.deepEqual(yield* keysIn(store), ["a", "b", "c"])
    })
  ),
  law("a range returns at most limit keys, the last ones if it is reversed", ({ store }) =>
    Effect.gen(function* () {
      yield* writeKeys(new Client(store, "one"), ["a", "b", "c", "d"])
      assert.deepEqual(yield* keysIn(store, { start: "a", end: "d", limit: 2 }), ["a", "b"])
      assert.deepEqual(yield* keysIn(store, { start: "a", end: "d", reverse: true }), ["c", "b", "a"])
      assert.deepEqual(yield* keysIn(store, { start: "a", end: "d", reverse: true, limit: 2 }), ["c", "b"])
      assert.deepEqual(yield* keysIn(store, { start: "b", end: "z", limit: 100 }), ["b", "c", "d"])
      assert.deepEqual(yield* keysIn(store, { start: "a", end: "z", limit: 0 }), [])
    })
  ),
  law("a long range stays sorted while keys are inserted and deleted everywhere", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const key = (i: number): string => `k${`${i}`.padStart(5, "0")}`
      const count = Math.min(2000, store.capabilities.limits.requestWrites)
      const order = Array.from({ length: count }, (_, i) => (i * 7919) % count)
      yield* writeKeys(client, [...new Set(order)].map(key))
      yield* client.write(...order.filter((i) => i % 3 === 0).map((i) => deleteKey(key(i))))
      const expected = [...new Set(order)]
        .filter((i) => i % 3 !== 0)
        .sort((a, b) => a - b)
        .map(key)
      assert.deepEqual(yield* keysIn(store), expected)
      assert.deepEqual(yield* keysIn(store, { ...everything, reverse: true }), expected.toReversed())
      assert.deepEqual(
        yield* keysIn(store, { start: key(900), end: key(1100), limit: 10 }),
        expected.filter((k) => k >= key(900) && k < key(1100)).slice(0, 10)
      )
    })
  ),
  rangeCheckLaw("a key was created in it", "conflicts", set("bb", "1")),
  rangeCheckLaw("its first key was written", "conflicts", set("b", "1")),
  rangeCheckLaw("a key in it was deleted", "conflicts", deleteKey("cc")),
  rangeCheckLaw("a range over it was deleted", "conflicts", deleteRange("a", "z")),
  rangeCheckLaw("a key was appended in it", "conflicts", append("c", 0, "1")),
  law("a checked range conflicts with a commit of many keys only if one of them is in it", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const version = yield* writeKeys(client, ["a"])
      yield* writeKeys(client, [...Array.from({ length: 10 }, (_, i) => `many${i}`), "zone5"])
      const ranges = ["many0", "any", "zone", "zone6"].map((start) => ({ start, end: `${start}~`, version }))
      const reply = expectConflict(yield* client.commitOne({ ranges, writes: [set("x", "1")] }))
      assert.deepEqual(
        reply.ranges.map(({ start }) => start),
        ["many0", "zone"]
      )
    })
  ),
  rangeCheckLaw("a key at its end was written", "is still valid", set("d", "1"), set("a", "1"), deleteKey("e")),
  rangeCheckLaw("nothing in it was written", "is still valid", set("y", "1")),
  rangeCheckLaw("an absent key of it was deleted", "is still valid", deleteKey("bb"), set("y", "1")),
  law("if several checked ranges have changed, the reply names each", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const version = yield* writeKeys(client, ["a", "b", "c"])
      yield* client.write(set("a", "2"), set("c", "2"))
      const ranges = [
        { start: "a", end: "b", version },
        { start: "b", end: "c", version },
        { start: "c", end: "d", version }
      ]
      const reply = expectConflict(yield* client.commitOne({ ranges, writes: [set("x", "1")] }))
      assert.deepEqual(reply.ranges, [
        { start: "a", end: "b", expected: version },
        { start: "c", end: "d", expected: version }
      ])
    })
  ),
  law("if two concurrent requests read a range and write in it, one conflicts", ({ store }) =>
    Effect.gen(function* () {
      const clients = [new Client(store, "one"), new Client(store, "two")]
      const base = yield* writeKeys(clients[0]!, ["a"])
      const requests = clients.map((client, i) =>
        client.request(base, { ranges: [{ start: "a", end: "z", version: base }], writes: [set(`n${i}`, "1")] })
      )
      const replies = yield* store.commit(requests)
      assert.deepEqual(
        replies.map(({ _tag }) => _tag),
        ["Committed", "Conflict"]
      )
    })
  ),
  lawWithSmallLimit(
    "a range read before the oldest remembered commit is checked by its entries, and conflicts without them",
    "recentCommits",
    ({ store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        yield* writeKeys(client, ["a", "b"])
        const checkWithEntries = yield* readForCheck(store, { start: "a", end: "c" }, true)
        const checkWithoutEntries = yield* readForCheck(store, { start: "a", end: "c" }, false)
        yield* makeStoreForget(client)
        expectCommitted(yield* client.commitOne({ ranges: [checkWithEntries], writes: [set("x", "1")] }))
        expectConflict(yield* client.commitOne({ ranges: [checkWithoutEntries], writes: [set("x", "2")] }))
        yield* client.write(set("b", "2"))
        yield* makeStoreForget(client)
        expectConflict(yield* client.commitOne({ ranges: [checkWithEntries], writes: [set("x", "3")] }))
        yield* client.write(deleteKey("b"))
        yield* makeStoreForget(client)
        expectConflict(yield* client.commitOne({ ranges: [checkWithEntries], writes: [set("x", "4")] }))
        assert.deepEqual(yield* contents(store, "x"), ["1"])
      })
  ),
  law("a range checked at a version that the store has not reached is checked by its entries", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const ranges = [{ start: "a", end: "c", version: Number.MAX_SAFE_INTEGER, entries: [] }]
      const ifEmpty = (value: string) => ({ ranges, writes: [set("b", value)] })
      expectCommitted(yield* client.commitOne(ifEmpty("1")))
      expectConflict(yield* client.commitOne(ifEmpty("2")))
      const replies = yield* client.commit({ writes: [deleteKey("b")] }, ifEmpty("3"), ifEmpty("4"))
      assert.deepEqual(
        replies.map(({ _tag }) => _tag),
        ["Committed", "Committed", "Conflict"]
      )
      assert.deepEqual(yield* contents(store, "b"), ["3"])
    })
  ),
  law("deleting a range deletes all of its keys and no others", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      yield* writeKeys(client, ["a", "b", "b\0", "c", "d"])
      yield* client.write(deleteRange("b", "d"))
      assert.deepEqual(yield* keysIn(store), ["a", "d"])
    })
  ),
  law("deleting a range never conflicts, and also deletes keys created since the base", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* writeKeys(client, ["a", "b"])
      yield* client.write(set("c", "1"))
      expectCommitted((yield* store.commit([client.request(base, { writes: [deleteRange("a", "d")] })]))[0])
      assert.deepEqual(yield* keysIn(store), [])
    })
  ),
  law(
    "deleting a range also deletes what earlier writes and requests created, not what later writes create",
    ({ store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        yield* writeKeys(client, ["a", "b"])
        const replies = yield* client.commit(
          { writes: [set("c", "1")] },
          { writes: [set("d", "1"), append("b", 0, "x"), deleteRange("a", "z"), set("e", "1"), set("a", "2")] }
        )
        replies.forEach(expectCommitted)
        assert.deepEqual(yield* keysIn(store), ["a", "e"])
        assert.deepEqual(yield* contents(store, "a"), ["2"])
      })
  ),
  lawWithSmallLimit(
    "deleting more than deleteRangeKeys keys is refused and deletes none",
    "deleteRangeKeys",
    ({ store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        const { deleteRangeKeys, requestWrites } = store.capabilities.limits
        const keys = Array.from({ length: deleteRangeKeys + 1 }, (_, i) => `k${`${i}`.padStart(6, "0")}`)
        for (let i = 0; i < keys.length; i += requestWrites) yield* writeKeys(client, keys.slice(i, i + requestWrites))
        const deletesAll = { writes: [deleteRange("k", "l"), set("x", "1")] }
        expectExceeded(yield* client.commitOne(deletesAll), store, "deleteRangeKeys")
        assert.deepEqual(yield* keysIn(store), keys)
        yield* client.write(deleteRange("k000001", "l"))
        assert.deepEqual(yield* keysIn(store), ["k000000"])
      })
  )
]
