/**
 * The read cache of remote stores: its memory limit, its eviction order, and its correctness when responses report the
 * changes of only some channels.
 */
import { expect, it } from "vitest"
import { cacheUpdateOf } from "../../src/backend/cacheUpdates.ts"
import { ReadCache } from "../../src/backend/ReadCache.ts"
import type { Range, Write } from "../../src/core/commits/Commit.ts"
import { prefixOf } from "../../src/core/keys/Channels.ts"
import { prefixEnd } from "../../src/core/keys/Key.ts"
import { encode } from "../../src/core/keys/KeyCodec.ts"
import { Machine } from "../../src/core/machine/Machine.ts"
import { read } from "../../src/core/machine/MachineReads.ts"
import { chooseSeed, Prng } from "../../testing/Prng.ts"
import { fromCounter, Value } from "../../src/core/values/Value.ts"

const maxBytes = 256 * 1024
const keys = Array.from({ length: 4000 }, (_, i) => `key ${i}`.padEnd(40))
const rangeAt = (start: string) => ({ start, end: `${start}~` })
const sum = (sizes: ReadonlyArray<number>) => sizes.reduce((a, b) => a + b, 0)

it.each([10, 1000, maxBytes / 64, maxBytes])("values of %i bytes never take more than the limit", (size) => {
  const cache = new ReadCache(maxBytes)
  const value = new Value(new Uint8Array(size))
  keys.forEach((key, since) => {
    const version = since + 1
    const cell = { value, version }
    const reply = { ...cacheUpdateOf([""], [[key]], version), cells: [cell], ranges: [[{ key, cell }]] }
    cache.addRead({ keys: [key], ranges: [rangeAt(key)] }, reply, { since, channels: [""] })
  })
  // The newest first, because a lookup may evict older cells.
  const cells = keys.toReversed().filter((key) => cache.cell(key) !== "unknown")
  const ranges = keys.filter((key) => cache.range(rangeAt(key)) !== undefined)
  const logged = keys.filter((_, since) => cache.recentKeys(since, since + 1).length > 0)
  // A value that was read also has a decoded form.
  const bytes = sum([...cells, ...ranges].map((key) => key.length + 2 * size)) + sum(logged.map((key) => key.length))
  expect(bytes).toBeLessThanOrEqual(maxBytes)
  expect(cells[0]).toBe(size < maxBytes ? keys.at(-1) : undefined)
  expect(logged.at(-1)).toBe(keys.at(-1))
})

it("a key that is overwritten again and again counts once, and evicts no other", () => {
  const cache = new ReadCache(maxBytes)
  const value = new Value(new Uint8Array(1000))
  keys.forEach((_, since) => {
    const key = since === 0 ? "quiet" : "busy"
    const reply = { ...cacheUpdateOf([""], [[key]], since + 1), cells: [{ value, version: since + 1 }], ranges: [] }
    cache.addRead({ keys: [key], ranges: [] }, reply, { since, channels: [""] })
  })
  expect(cache.cell("quiet")).toEqual({ value, version: 1 })
})

/** A cell with such a key counts about 1,240 bytes, so about 150 fit. */
const longKeys = keys.slice(0, 1000).map((key) => key.padEnd(1037))

/** Makes a cache for the only process of a store. `fetch` and `write` simulate its calls, and `cached` filters keys. */
const soleProcess = (cache = new ReadCache(maxBytes), valueBytes = 3) => {
  const value = new Value(new Uint8Array(valueBytes))
  let version = 0
  const fetch = (key: string, isAbsent = false) => {
    const cells = [isAbsent ? undefined : { value, version: 0 }]
    cache.addRead({ keys: [key], ranges: [] }, { version, cells, ranges: [] }, cache.ask())
  }
  const write = (key: string) => {
    const request = { id: { client: "one", sequence: version }, resolvedBelow: 0, base: version, atMillis: 0 }
    const writes = [{ _tag: "Set", key, value } as const]
    const update = cacheUpdateOf([""], [[key]], version + 1, version++)
    cache.addCommits(
      [{ ...request, reads: [], ranges: [], writes }],
      [{ _tag: "Committed", version }],
      update,
      cache.ask()
    )
  }
  const cached = (some: ReadonlyArray<string>) => some.filter((key) => typeof cache.cell(key) === "object")
  fetch("first", true)
  return { cached, fetch, write }
}

it.each([
  ["blindly", false],
  ["after a check that their keys are free", true]
])("cells that are written %s, and never read, evict no cell that was read", (_, checks) => {
  const { cached, fetch, write } = soleProcess()
  const [fetched, promoted] = [longKeys.slice(0, 30), longKeys.slice(30, 60)]
  for (const key of fetched) fetch(key)
  promoted.forEach(write)
  expect(cached(promoted)).toEqual(promoted)
  // An update of a cell that was read keeps its status as read.
  fetched.forEach(write)
  for (const key of longKeys.slice(60)) {
    if (checks) fetch(key, true)
    write(key)
  }
  expect(cached(longKeys.slice(0, 60))).toEqual(longKeys.slice(0, 60))
  expect(cached(longKeys.slice(-10))).toEqual(longKeys.slice(-10))
})

it("cells that are only written use all free memory, and are evicted for those that are read", () => {
  const [written, fetched] = [longKeys.slice(0, 140), longKeys.slice(140, 280)]
  const filled = soleProcess()
  written.forEach(filled.write)
  expect(filled.cached(written)).toEqual(written)
  const { cached, fetch, write } = soleProcess()
  written.forEach(write)
  for (const key of fetched) fetch(key)
  expect(cached(written)).toEqual([])
  expect(cached(fetched.toReversed()).length).toBeGreaterThan(70)
})

it("a process that fills a map with 16 MB finds all of it in a cache of the default size", () => {
  const { cached, write } = soleProcess(new ReadCache(), 4000)
  keys.forEach(write)
  expect(cached(keys)).toEqual(keys)
})

it("a full cache keeps the most recently read and written cells, and stays within its limit", () => {
  const { cached, fetch, write } = soleProcess()
  longKeys.forEach((key, i) => (i % 2 === 0 ? fetch(key) : write(key)))
  const found = cached(longKeys.toReversed())
  expect(found.slice(0, 6)).toEqual(longKeys.toReversed().slice(0, 6))
  expect(found.length * 1240).toBeLessThanOrEqual(0.75 * maxBytes)
})

it("a range that is used again and again outlasts many that are read once", () => {
  const cache = new ReadCache()
  const add = (key: string) => {
    const reply = { version: 1, cells: [], ranges: [[]] }
    cache.addRead({ keys: [], ranges: [rangeAt(key)] }, reply, cache.ask())
  }
  add("hot")
  for (const key of keys.slice(0, 200)) {
    expect(cache.range(rangeAt("hot"))).toEqual([])
    add(key)
  }
  expect(keys.filter((key) => cache.range(rangeAt(key)) !== undefined)).toEqual(keys.slice(169, 200))
})

it("a range is dropped if the log was truncated past its last use", () => {
  const cache = new ReadCache(maxBytes)
  const ranges = [rangeAt("quiet"), rangeAt(keys[0]!)]
  cache.addRead({ keys: [], ranges }, { version: 0, cells: [], ranges: [[], []] }, cache.ask())
  keys.forEach((key, since) => {
    cache.addCommits([], [], cacheUpdateOf([""], [[key]], since + 1), { since, channels: [""] })
    expect(cache.range(ranges[0]!)).toEqual([])
  })
  expect(cache.range(ranges[1]!)).toBeUndefined()
})

it("ranges that a commit has invalidated don't evict a valid range", () => {
  const cache = new ReadCache()
  const add = (key: string, version: number) =>
    cache.addRead({ keys: [], ranges: [rangeAt(key)] }, { version, cells: [], ranges: [[]] }, cache.ask())
  add("quiet", 0)
  keys.slice(0, 200).forEach((key, since) => {
    add(key, since)
    cache.addCommits([], [], cacheUpdateOf([""], [[key]], since + 1), { since, channels: [""] })
  })
  expect(cache.range(rangeAt("quiet"))).toEqual([])
})

const prefixes = [
  ["users", true],
  ["mails", true],
  ["mails", null, "idle"],
  [null, "lock", "tree"]
].map(encode)
const cellKeys = prefixes.flatMap((prefix) => [prefix + encode([1]), prefix + encode([2])])
const cellRanges: ReadonlyArray<Range> = [...prefixes, encode(["mails"])].map((start) => ({
  start,
  end: prefixEnd(start)
}))

/**
 * One process with a cache and several calls in flight, while other processes write. `checked` counts how often each
 * case was checked.
 */
const checkRandomHistory = (random: Prng, checked: { cells: number; logs: number; filtered: number }): void => {
  const [store, cache] = [new Machine({}), new ReadCache()]
  const responses: Array<() => void> = []
  let sequence = 0
  const requestOf = (writes: ReadonlyArray<Write>) => ({
    id: { client: "one", sequence: sequence++ },
    resolvedBelow: 0,
    base: store.version,
    atMillis: 0,
    reads: [],
    ranges: [],
    writes
  })
  const write = (): Write => {
    const key = random.pick(cellKeys)
    return random.pick<Write>([
      { _tag: "Delete", key },
      { _tag: "Add", key, delta: 1 },
      { _tag: "Set", key, value: fromCounter(sequence) }
    ])
  }
  const call = () => {
    const reads = { keys: [random.pick(cellKeys)], ranges: [random.pick(cellRanges)].slice(random.below(2)) }
    const requests = random.chance(0.5) ? [] : [requestOf([write(), write()])]
    const asked = cache.ask(requests.length === 0 ? reads : undefined)
    const before = store.version
    const replies = requests.length === 0 ? [] : store.commit(requests)
    const all = asked.since < 0 ? [] : store.recent.recentKeys(asked.since, store.version)
    const reply = { ...read(store, reads), ...cacheUpdateOf(asked.channels, all, store.version, before) }
    if (!asked.channels.includes("")) checked.filtered++
    responses.push(() =>
      requests.length === 0 ? cache.addRead(reads, reply, asked) : cache.addCommits(requests, replies, reply, asked)
    )
  }
  const lookUp = () => {
    const [at, key, range] = [cache.version(), random.pick(cellKeys), random.pick(cellRanges)]
    if (at < 0) return
    const truth = read(store, { keys: [key], ranges: [range], at })
    const kind = random.below(4)
    if (kind < 2) {
      const [found, expected] =
        kind === 0 ? [cache.cell(key), truth.cells[0]] : [cache.range(range) ?? "unknown", truth.ranges[0]]
      if (found === "unknown") return
      expect(found).toEqual(expected)
      checked.cells++
      return
    }
    const from = at - random.between(1, 6)
    const hasKey = (commits: ReadonlyArray<ReadonlyArray<string>>) => commits.map((each) => each.includes(key))
    const logged = cache.recentKeys(from, at, [prefixOf(key)])
    const changed = cache.changedKeys(from, at)
    if (changed !== "unknown") expect(changed).toEqual(new Set(store.recent.recentKeys(from, at).flat()))
    if (logged.length === 0) return
    expect(hasKey(logged)).toEqual(hasKey(store.recent.recentKeys(from, at)))
    checked.logs++
  }
  // Changes so many keys on one channel that the cache's budget for tracking that channel is used up.
  const flood = (prefix: string) =>
    Array.from({ length: 200 }, (_, i): Write => ({ _tag: "Add", key: prefix + encode([9, i]), delta: 1 }))
  for (let step = 0; step < 150; step++) {
    const roll = random.below(20)
    if (roll < 1) store.commit([requestOf(flood(random.pick(prefixes)))])
    else if (roll < 5) store.commit([requestOf([write()])])
    else if (roll < 11) call()
    else if (roll < 18) responses.splice(random.below(Math.min(responses.length, 2) || 1), 1)[0]?.()
    else lookUp()
  }
}

it("the cache equals the store at its version, whatever the channels and the order of responses", () => {
  const random = new Prng(chooseSeed())
  const checked = { cells: 0, logs: 0, filtered: 0 }
  for (let i = 0; i < 40; i++) checkRandomHistory(random, checked)
  for (const count of Object.values(checked)) expect(count).toBeGreaterThan(20)
})

it("a call that asks for a collection's channel omits the narrower channels within it", () => {
  const read = [encode(["a", true, 1]), encode(["a", null, "indexes"]), encode(["b", null, "indexes"])]
  expect(new ReadCache().ask({ keys: read, ranges: [] }).channels).toEqual([encode(["a"]), read[2]])
})
