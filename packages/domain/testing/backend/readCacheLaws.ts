/** Tests that every store must pass if it has a `readCache`: a copy in memory for reads that may be outdated. */
import * as Effect from "effect/Effect"
import type { Key } from "../../src/core/keys/Key.ts"
import { Prng } from "../Prng.ts"
import type { Cell, Entry, Range } from "../../src/core/commits/Commit.ts"
import { contentOf } from "./values.ts"
import {
  add,
  assert,
  Client,
  expectCommitted,
  deleteKey,
  deleteRange,
  type Law,
  set,
  versionOf,
  type Store
} from "./Law.ts"

const skipWithoutReadCache: Law["skip"] = (_, { store }) =>
  store.readCache === undefined ? "the store has no read cache" : undefined

const keys: ReadonlyArray<Key> = Array.from({ length: 12 }, (_, i) => `m${i}`)

const ranges: ReadonlyArray<Range> = [
  { start: "m", end: "n" },
  { start: "m2", end: "m7", limit: 2 },
  { start: "m2", end: "m7", limit: 2, reverse: true },
  { start: "m3", end: "m6" },
  { start: "o", end: "p" }
]

const drawWrites = (prng: Prng) => {
  const key = () => keys[prng.below(keys.length - 1)]!
  const draw = prng.below(10)
  if (draw < 5) return [set(key(), `${prng.below(1000)}`)]
  if (draw < 7) return [deleteKey(key())]
  if (draw < 8) return [deleteRange("m3", "m6")]
  // The last key is a counter.
  return [add("m11", 1), set(key(), "x")]
}

const describeCell = (key: Key, cell: Cell | "unknown" | undefined): string =>
  cell === "unknown" || cell === undefined ? `${key} is absent` : `${key}: ${contentOf(cell.value)} at ${cell.version}`

const describeRange = ({ end, start }: Range, entries: ReadonlyArray<Entry>): string =>
  `${start} to ${end}: ${entries.map(({ cell, key }) => describeCell(key, cell)).join(", ")}`

/** If a read cache and a read have the same version, they must agree. Returns how many cells and ranges were compared. */
const compare = (store: Store) =>
  Effect.gen(function* () {
    const readCache = store.readCache!
    const readCacheVersion = readCache.version()
    const known = keys.filter((key) => readCacheVersion >= 0 && readCache.cell(key) !== "unknown")
    const cells = known.map((key) => describeCell(key, readCache.cell(key)))
    const knownRanges = ranges.filter((range) => readCacheVersion >= 0 && readCache.range(range) !== undefined)
    const entries = knownRanges.map((range) => describeRange(range, readCache.range(range)!))
    const reply = yield* store.read({ keys: known, ranges: knownRanges })
    assert.ok(
      readCacheVersion <= reply.version,
      `the read cache is of version ${readCacheVersion}, ahead of the store at ${reply.version}`
    )
    if (readCacheVersion !== reply.version) return { cells: 0, ranges: 0 }
    assert.deepEqual(
      cells,
      known.map((key, i) => describeCell(key, reply.cells[i]))
    )
    assert.deepEqual(
      entries,
      knownRanges.map((range, i) => describeRange(range, reply.ranges[i]!))
    )
    return { cells: known.length, ranges: knownRanges.length }
  })

export const readCacheLaws: ReadonlyArray<Law> = [
  {
    name: "a read cache returns the cells and ranges of the version that it names, and reports missing keys as absent",
    skip: skipWithoutReadCache,
    run: (context) =>
      Effect.gen(function* () {
        const prng = new Prng(context.seed)
        let { store } = context
        const clients = [new Client(store, "one"), new Client(store, "two")]
        const compared = { cells: 0, ranges: 0 }
        const compareAndCount = Effect.suspend(() =>
          Effect.map(compare(store), ({ cells, ranges }) => {
            compared.cells += cells
            compared.ranges += ranges
          })
        )
        for (let i = 0; i < 40 * context.scale; i++) {
          // A store that was just opened may know only its version.
          if (i % 10 === 9 && context.reopen !== undefined) {
            store = yield* context.reopen
            yield* versionOf(store)
            yield* compareAndCount
          }
          const clientIndex = prng.below(clients.length)
          clients[clientIndex] = clients[clientIndex]!.onStore(store)
          const requests = Array.from({ length: prng.between(1, 3) }, () => ({ writes: drawWrites(prng) }))
          yield* clients[clientIndex].commit(...requests)
          yield* compareAndCount
          // A read may fill the read cache.
          yield* store.read({ keys, ranges })
          yield* compareAndCount
        }
        assert.ok(compared.cells > 0, "the read cache never had the current version of a cell: nothing was compared")
        assert.ok(compared.ranges > 0, "the read cache never had the current version of a range: nothing was compared")
      })
  },
  {
    name: "a read cache never goes back, and is never ahead of the store",
    skip: skipWithoutReadCache,
    run: ({ store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        let last = 0
        for (let i = 0; i < 20; i++) {
          yield* client.commitOne({ writes: [set("a", `${i}`)] })
          const readCacheVersion = store.readCache!.version()
          if (readCacheVersion < 0) continue
          assert.ok(
            readCacheVersion >= last,
            `the read cache is of version ${readCacheVersion} after it was of ${last}`
          )
          last = readCacheVersion
          const version = yield* versionOf(store)
          assert.ok(
            readCacheVersion <= version,
            `the read cache is of version ${readCacheVersion}, ahead of the store at ${version}`
          )
        }
      })
  },
  {
    name: "recentKeys lists the keys of each commit between two versions, and none beyond the store",
    skip: (_, { store }) =>
      (store.readCache ?? store.sync)?.recentKeys === undefined ? "the store has no recentKeys" : undefined,
    run: ({ store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        const from = yield* client.write(set("a", "1"))
        yield* client.write(set("b", "1"), deleteKey("absent"))
        const to = yield* client.write(deleteRange("a", "b"))
        // A follower can get the leader's reply before it has applied the commit. A read waits for that.
        assert.equal(yield* versionOf(store), to)
        const source = (store.readCache ?? store.sync)!
        assert.deepEqual(source.recentKeys!(from, to), [["b"], ["a"]])
        assert.deepEqual(source.recentKeys!(from, to - 1), [["b"]])
        assert.deepEqual(source.recentKeys!(from, to + 1), [])
      })
  },
  {
    name: "a read cache never shows a request that was not committed",
    skip: skipWithoutReadCache,
    run: ({ store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        const version = expectCommitted(yield* client.commitOne({ writes: [set("a", "1")] }))
        yield* client.commitOne({ reads: [{ key: "a", version: version - 1 }], writes: [set("a", "2"), set("b", "2")] })
        yield* client.commitOne({ writes: [] })
        const readCache = store.readCache!
        if (readCache.version() < 0) return
        const [a, b] = [readCache.cell("a"), readCache.cell("b")]
        if (a !== "unknown") assert.equal(a?.version, version)
        if (b !== "unknown") assert.equal(b, undefined)
        const only = readCache.range({ start: "a", end: "c" })
        if (only !== undefined) {
          assert.deepEqual(
            only.map(({ cell, key }) => [key, cell.version]),
            [["a", version]]
          )
        }
      })
  }
]
