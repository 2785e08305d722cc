/** Which new snapshots a running stream of changes can serve, and which commits they have missed. */
import { describe, expect, it } from "vitest"
import type { CommitRecord, KeyChange, Range } from "../../../src/core/commits/Commit.ts"
import { Value } from "../../../src/core/values/Value.ts"
import { FollowedChanges } from "../../../src/transaction/past/FollowedChanges.ts"
import type { HeldVersion } from "../../../src/transaction/past/HeldVersion.ts"

/** "bd fh" stands for the ranges from b to d, and from f to h. */
const rangesOf = (text: string): ReadonlyArray<Range> | undefined =>
  text === "all" ? undefined : text.split(" ").map((pair) => ({ start: pair[0]!, end: pair[1]! }))

const snapshot = (version: number, ranges = "all", knownUpTo = version) =>
  ({ version, knownUpTo, ranges: rangesOf(ranges) }) as HeldVersion

const commit = (version: number, change: KeyChange = { key: "c" }): CommitRecord => ({
  _tag: "Commit",
  version,
  id: { client: "writer", sequence: version },
  atMillis: 0,
  changes: [change]
})

const missedAt = (followed: FollowedChanges, version: number) =>
  followed.missedBy(snapshot(version))?.map((record) => record.version)

it.for<[ReadonlyArray<string>, string, boolean]>([
  [["all"], "all", true],
  [["all"], "bd", true],
  [["bd", "all"], "xz", true],
  [["bd"], "all", false],
  [["bd"], "bd", true],
  [["be"], "cd", true],
  [["bd"], "ad", false],
  [["bd"], "be", false],
  [["bd"], "ab", false],
  [["bd"], "fh", false],
  [["bd"], "bd fh", false],
  [["bd fh"], "fh", true],
  [["bd", "fh"], "fh bd", true],
  [["bd", "fh"], "bh", false]
])("a stream for the snapshots %j serves one of %j: %s", ([open, needed, isServed]) => {
  const followed = new FollowedChanges(open.map((ranges) => snapshot(1, ranges)))
  expect(followed.missedBy(snapshot(1, needed))).toEqual(isServed ? [] : undefined)
})

it("a stream of more than 64 ranges follows all keys", () => {
  const rangesFor = (length: number) => new FollowedChanges(Array.from({ length }, () => snapshot(1, "bd"))).ranges
  expect([rangesFor(64)?.length, rangesFor(65)]).toEqual([64, undefined])
})

it("a stream begins at the first commit that a snapshot lacks, and its version never falls", () => {
  const followed = new FollowedChanges([snapshot(1, "all", 9), snapshot(2, "all", 5), snapshot(7)])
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
  const followed = new FollowedChanges([snapshot(10)])
  for (const change of [commit(11), commit(13), { _tag: "Progress", version: 15 } as const]) followed.add(change)
  expect(missedAt(followed, version)).toEqual(missed)
})

describe.for(["before", "after"])("each commit has 1 MiB in `%s`", (side) => {
  const cell = { version: 0, value: new Value(new Uint8Array(1024 * 1024)) }
  it.for<[number, ...Case]>([
    [3, 0, [1, 2, 3]],
    [4, 1, undefined],
    [4, 2, [3, 4]],
    [5, 2, [3, 4, 5]],
    [6, 3, undefined],
    [6, 4, [5, 6]]
  ])("after %i commits, a snapshot of version %i has missed %j", ([count, version, missed]) => {
    const followed = new FollowedChanges([snapshot(0)])
    for (let next = 1; next <= count; next++) followed.add(commit(next, { key: "c", [side]: cell }))
    expect(missedAt(followed, version)).toEqual(missed)
  })
})
