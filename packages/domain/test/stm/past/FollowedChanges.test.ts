/**
 * `FollowedChanges` is a stream of changes that several snapshots share. A new snapshot can join it if the stream
 * covers the snapshot's key ranges and still buffers the commits since its version. `missedBy` returns these commits,
 * or `undefined` if the snapshot can't join.
 */
import { describe, expect, it } from "vitest"
import type { CommitRecord, KeyChange, Range } from "../../../src/core/commits/Commit.ts"
import { allKeys } from "../../../src/core/machine/UndoLog.ts"
import { Value } from "../../../src/core/values/Value.ts"
import { FollowedChanges } from "../../../src/stm/past/FollowedChanges.ts"
import { TrackedRanges } from "../../../src/stm/past/TrackedRanges.ts"

/** "bd" stands for the keys from b to d. */
const rangeOf = (text: string): Range => (text === "all" ? allKeys : { start: text[0]!, end: text[1]! })

const tracked = (knownUpTo: number, range = "all") => new TrackedRanges(knownUpTo, [rangeOf(range)]).read[0]!

const streamFor = (ranges: string) => new FollowedChanges(ranges.split(" ").map((range) => tracked(1, range)))

const commit = (version: number, change: KeyChange = { key: "c" }): CommitRecord => ({
  _tag: "Commit",
  version,
  id: { client: "writer", sequence: version },
  atMillis: 0,
  changes: [change]
})

const missedAt = (followed: FollowedChanges, version: number) =>
  followed.missedBy(tracked(version))?.map((record) => record.version)

it.for<[string, string, boolean]>([
  ["all", "all", true],
  ["all", "bd", true],
  ["bd all", "xz", true],
  ["bd", "all", false],
  ["bd", "bd", true],
  ["be", "cd", true],
  ["bd", "ad", false],
  ["bd", "be", false],
  ["bd", "ab", false],
  ["bd", "fh", false],
  ["bd fh", "fh", true],
  ["bd fh", "bh", false]
])("a stream for the ranges %j can serve a snapshot of the range %j: %s", ([open, needed, isServed]) => {
  expect(streamFor(open).missedBy(tracked(1, needed))).toEqual(isServed ? [] : undefined)
})

it.for<[string, string, boolean]>([
  ["all", "all", false],
  ["all", "bd", true],
  ["bd", "all", false],
  ["bd fh", "fh bd", false],
  ["bd fh", "fh", true],
  ["be", "cd", true]
])("a stream for the ranges %j is wider than needed for the ranges %j: %s", ([open, needed, isWider]) => {
  expect(streamFor(open).isWiderThan(needed.split(" ").map((range) => tracked(1, range)))).toBe(isWider)
})

it("a stream of more than 64 different ranges subscribes to all keys", () => {
  const rangesFor = (length: number, step: number) =>
    new FollowedChanges(Array.from({ length }, (_, i) => tracked(1, String.fromCharCode(i * step, i * step + 1))))
      .ranges
  expect([rangesFor(64, 1)?.length, rangesFor(65, 1), rangesFor(65, 0)?.length]).toEqual([64, undefined, 1])
})

it("a snapshot can't join a stream if its version is older than a gap in the stream", () => {
  const followed = new FollowedChanges([tracked(10)])
  followed.add(commit(11))
  followed.add({ _tag: "Gap", from: 11, to: 12, reason: "overrun", collections: ["c"] })
  followed.add(commit(13))
  expect([missedAt(followed, 11), missedAt(followed, 12)]).toEqual([undefined, [13]])
})

it("a stream starts at the oldest version of its ranges, and its version never decreases", () => {
  const followed = new FollowedChanges([tracked(9), tracked(5), tracked(7)])
  expect(followed.version).toBe(5)
  followed.add({ _tag: "Progress", version: 8 })
  followed.add({ _tag: "Progress", version: 6 })
  expect(followed.version).toBe(8)
})

type Case = [version: number, missed: ReadonlyArray<number> | undefined]

it.for<Case>([
  [9, undefined],
  [10, [11, 13]],
  [11, [13]],
  [12, [13]],
  [13, []],
  [20, []]
])("in a stream from version 10, a snapshot of version %i has missed %j", ([version, missed]) => {
  const followed = new FollowedChanges([tracked(10)])
  for (const change of [commit(11), commit(13), { _tag: "Progress", version: 15 } as const]) followed.add(change)
  expect(missedAt(followed, version)).toEqual(missed)
})

describe("a stream whose commits each carry 1 MiB of old values drops its oldest commits", () => {
  const cell = { version: 0, value: new Value(new Uint8Array(1024 * 1024)) }
  it.for<[number, ...Case]>([
    [3, 0, [1, 2, 3]],
    [4, 1, undefined],
    [4, 2, [3, 4]],
    [5, 2, [3, 4, 5]],
    [6, 3, undefined],
    [6, 4, [5, 6]]
  ])("after %i commits, a snapshot of version %i has missed %j", ([count, version, missed]) => {
    const followed = new FollowedChanges([tracked(0)])
    for (let next = 1; next <= count; next++) followed.add(commit(next, { key: "c", before: cell }))
    expect(missedAt(followed, version)).toEqual(missed)
  })
})
