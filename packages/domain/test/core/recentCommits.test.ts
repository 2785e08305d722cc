/**
 * Checks `RecentCommits`, a store's bounded log, against a reference model that keeps all commits. `WaitingStreams`
 * must wake change streams without a needless gap when that log is truncated.
 */
import { expect, it } from "vitest"
import type { CommitRecord, KeyChange } from "../../src/core/commits/Commit.ts"
import { RecentCommits } from "../../src/core/machine/RecentCommits.ts"
import { maxSkippedCommits, WaitingStreams } from "../../src/core/machine/WaitingStreams.ts"
import { textValue } from "../../testing/backend/values.ts"
import { chooseSeed, Prng } from "../../testing/Prng.ts"

const seed = chooseSeed()

// The arguments of `RecentCommits`: first version, commits to keep, extra commits between trims, maximum bytes.

it(`the log keeps the latest commits, while their size and number vary (replay: WEFT_SEED=${seed})`, () => {
  const random = new Prng(seed)
  for (let round = 0; round < 10; round++) checkAgainstModel(random)
})

it("a waiting stream skips commits of other keys, even if a large commit empties the log", () => {
  const recent = new RecentCommits(0, 300, 10, 1_000)
  const streams = new WaitingStreams()
  const wokenAt: Array<number> = []
  streams.add(0, { ranges: [{ start: "own", end: "own\0" }] }, (from) => wokenAt.push(from))
  for (const keyLength of [5, 5, 5, 2_000]) {
    const changes = [{ key: "k".repeat(keyLength) }]
    recent.pushKeys({ client: "s", sequence: recent.version + 1 }, 0, changes)
    recent.trim()
    streams.notify(recent)
  }
  // The stream resumes after the three small commits. The log has already dropped the fourth.
  expect(wokenAt).toEqual([3])
})

it("a stream with `progress: false` is not woken by other keys, and resumes without a gap", () => {
  const recent = new RecentCommits(0, 300, 10, 1_000_000)
  const streams = new WaitingStreams()
  const wokenAt: Array<number> = []
  streams.add(0, { ranges: [{ start: "own", end: "own\0" }], progress: false }, (from) => wokenAt.push(from))
  for (let sequence = 1; sequence <= 2 * maxSkippedCommits; sequence++) {
    recent.pushKeys({ client: "s", sequence }, 0, [{ key: "other" }])
    recent.trim()
    streams.notify(recent)
  }
  streams.wakeAll()
  expect(wokenAt).toEqual([recent.version])
})

it("all streams wake, even if waking the first one adds commits that truncate the log", () => {
  const recent = new RecentCommits(0, 2, 10, 1_000)
  const commit = (key: string): void => {
    recent.pushKeys({ client: "s", sequence: recent.version + 1 }, 0, [{ key }])
    recent.trim()
  }
  const streams = new WaitingStreams()
  const wokenAt: Array<number> = []
  streams.add(0, undefined, () => Array.from({ length: 100 }, () => commit("other")))
  streams.add(0, { ranges: [{ start: "own", end: "own\0" }] }, (from) => wokenAt.push(from))
  commit("own")
  streams.notify(recent)
  expect(wokenAt).toEqual([0])
})

const checkAgainstModel = (random: Prng): void => {
  const recent = new RecentCommits(0, 300, 10, 20_000)
  const all: Array<CommitRecord> = []
  const randomKey = () => `k${10 + random.below(40)}`
  // Large commits first move the start of the log into the middle of its ring buffer. Small ones then make it grow.
  const large = random.between(0, 300)
  for (let version = 1; version <= large + 900; version++) {
    const text = version < large ? "x".repeat(300) : "x"
    const keys = [...new Set(Array.from({ length: random.between(1, 2) }, randomKey))].sort()
    const changes = keys.map((key): KeyChange => {
      const before = random.chance(0.9) ? { value: textValue(`${version}`), version: random.below(version) } : undefined
      const isDeleted = before !== undefined && random.chance(0.6)
      return { key, before, after: isDeleted ? undefined : { value: textValue(text), version } }
    })
    const id = { client: "s", sequence: version }
    all.push({ _tag: "Commit", version, id, atMillis: 7 * version, changes })
    recent.push(id, 7 * version, changes)
    recent.trim()
    if (version % 10 > 0) continue
    const since = random.between(recent.lowWatermark, version)
    const after = all.slice(since)
    if (after.length > 0) expect(recent.record(since + 1)).toEqual(after[0])
    const key = randomKey()
    const found = after.flatMap((commit) => commit.changes).filter((change) => change.key === key)
    expect(recent.changed(key, `${key}\0`, since)).toBe(found.length > 0)
    expect(recent.deleted(key, `${key}\0`, since)).toBe(found.some((change) => change.after === undefined))
  }
}
