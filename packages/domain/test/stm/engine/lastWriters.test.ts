/**
 * `SpeculativeReads` checks a read set against the later commits of its process. If there are many, it uses an index,
 * which must give the same result as a linear search in few steps. Replay with `WEFT_SEED=<seed> npx vitest run
 * packages/domain/test/stm/engine/lastWriters.test.ts`.
 */
import { assert, it } from "vitest"
import type { Write } from "../../../src/core/commits/Commit.ts"
import { Journal } from "../../../src/core/commits/Journal.ts"
import { appendKey } from "../../../src/core/commits/Writes.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { stampBytes } from "../../../src/core/keys/KeyCodec.ts"
import { fromCounter } from "../../../src/core/values/Value.ts"
import { PendingCommit } from "../../../src/stm/commits/PendingCommit.ts"
import { SpeculativeReads } from "../../../src/stm/commits/SpeculativeReads.ts"
import { tooOld } from "../../../src/stm/kernel/AbortReason.ts"
import * as Prng from "../../../testing/Prng.ts"

const value = fromCounter(1)

const take = (from: string): Write => ({ _tag: "Take", from, to: undefined, limit: 1, suffix: "" })

const commit = (reads: SpeculativeReads, writes: ReadonlyArray<Write>): PendingCommit => {
  const pending = new PendingCommit(++reads.position, 0, new Journal(), writes)
  pending.status = "sent"
  pending.lineage = reads.lineage
  reads.add(pending)
  return pending
}

/** The keys that a commit writes: exactly, or the range of those that are not known yet. */
const writtenBy = (pending: PendingCommit, write: Write, version: number): readonly [start: string, end: string] => {
  if (write._tag === "Take") return [write.from, prefixEnd(write.from)]
  if (write._tag === "DeleteRange") return [write.start, write.end]
  if (write._tag === "Append" && pending.status !== "committed")
    return [write.prefix + stampBytes(version + 1, 0), prefixEnd(write.prefix)]
  const key = write._tag === "Append" ? appendKey(write, pending.version) : write.key
  return [key, `${key}\0`]
}

it("mayHaveChanged and findOverwritten agree with a linear search for later writes to a range, in random histories", () => {
  const seed = Prng.chooseSeed()
  const random = Prng.make(seed)
  let found = 0
  for (let round = 0; round < 100; round++) {
    const reads = new SpeculativeReads(undefined, () => [])
    reads.restart(100)
    const key = () => `${random.pick(["a", "ab", "b"])}${random.below(30)}`
    const write = (): Write => {
      const kind = random.unit()
      if (kind < 0.2) return { _tag: "Append", prefix: random.pick(["a", "ab", "c", "d"]), index: 0, suffix: "", value }
      if (kind < 0.21) return { _tag: "DeleteRange", start: "b1", end: "b2" }
      if (kind < 0.3) return take(random.pick(["a1", "ab2", "b"]))
      return kind < 0.6 ? { _tag: "Set", key: key(), value } : { _tag: "Delete", key: key() }
    }
    const all: Array<PendingCommit> = []
    let resolved = 0
    let version = 100
    const resolveSome = () => {
      for (; resolved < all.length && random.chance(0.6); resolved++) {
        const pending = all[resolved]!
        const isCommitted = random.chance(0.9)
        // After a lost reply, nobody knows what a take has moved.
        const [first] = pending.writes
        const cell = { value, version }
        const taken =
          first!._tag === "Take" && random.chance(0.95)
            ? { taken: [[{ key: first!.from + random.below(9), cell }]] }
            : {}
        if (isCommitted) pending.resolve({ _tag: "Committed", version: ++version, ...taken })
        else pending.resolve({ _tag: "Stale", stale: tooOld })
        if (isCommitted) reads.committed(pending, version)
        else reads.failed(pending)
      }
    }
    for (let i = 0; i < 150; i++) {
      all.push(commit(reads, [write()]))
      resolveSome()
      if (!random.chance(0.2)) continue
      const [start, end] = [key(), key()].sort() as [string, string]
      const position = random.between(-1, Math.max(-1, reads.position - 40))
      // A store at `since` has all commits up to `position`, perhaps some more.
      const known = all.filter((each) => each.position <= position && each.status === "committed")
      const since = Math.max(100, ...known.map((each) => each.version)) + random.below(3)
      const isChanged = all.some(
        (each) =>
          each.position > position &&
          each.status !== "failed" &&
          !(each.status === "committed" && each.version <= since) &&
          each.effects.some((write) => {
            const [from, to] = writtenBy(each, write, reads.version)
            return from < end && start < to
          })
      )
      if (isChanged) found++
      const message = `WEFT_SEED=${seed}, round ${round}, commit ${i}`
      assert.strictEqual(reads.mayHaveChanged({ start, end }, since, position), isChanged, message)
      const journal = new Journal()
      journal.addRange({ start, end, entries: [] })
      assert.strictEqual(reads.findOverwritten(journal, { position, version: since }) !== undefined, isChanged, message)
    }
  }
  assert.isAbove(found, 50)
})

it("many transactions on different keys commit concurrently without being compared with each other", () => {
  const reads = new SpeculativeReads(undefined, () => [])
  reads.restart(1)
  let looks = 0
  const transactions = 2_000
  for (let i = 0; i < transactions; i++) {
    const key = `k${i}`
    const journal = new Journal()
    journal.addRead(key, undefined)
    journal.addRange({ start: `r${i}/`, end: `r${i}0`, entries: [] })
    // All have read the store before the first one committed.
    assert.isUndefined(reads.findOverwritten(journal, { position: -1, version: 1 }))
    const writes: ReadonlyArray<Write> = [
      { _tag: "Set", key, value },
      { _tag: "Append", prefix: `q${i}/`, index: 0, suffix: "", value },
      { _tag: "DeleteRange", start: `d${i}/`, end: `d${i}0` },
      take("idle/")
    ]
    const pending = commit(reads, writes)
    for (const name of ["writes", "effects"])
      Object.defineProperty(pending, name, {
        get: () => {
          looks++
          return writes
        }
      })
  }
  assert.isBelow(looks, 10 * transactions)
})

it("rows fetched many commits ago are cached unless overwritten since, without a scan of these commits", () => {
  const reads = new SpeculativeReads(undefined, () => [])
  reads.restart(1)
  let looks = 0
  const count = 1_000
  for (let i = 0; i < count; i++) {
    const writes: ReadonlyArray<Write> = [{ _tag: "Set", key: `k${i}`, value }]
    const pending = commit(reads, writes)
    pending.resolve({ _tag: "Committed", version: i + 2 })
    reads.committed(pending, i + 2)
    Object.defineProperty(pending, "effects", {
      get: () => {
        looks++
        return writes
      }
    })
  }
  // The store at this version has the first 500 commits.
  for (let i = 0; i < count; i++) {
    reads.addCell(`k${i}`, { value, version: 1 }, 501, reads.rows.overflows)
    assert.strictEqual(reads.rows.has(`k${i}`), i < 500, `k${i}`)
  }
  assert.isBelow(looks, 10 * count)
})

it("rows fetched before one large commit are cached unless it wrote them, without a scan of its writes", () => {
  const reads = new SpeculativeReads(undefined, () => [])
  reads.restart(1)
  let looks = 0
  const count = 1_000
  const writes = Array.from({ length: count / 2 }, (_, i): Write => ({
    _tag: "Set",
    value,
    get key() {
      looks++
      return `k${i}`
    }
  }))
  const pending = commit(reads, writes)
  pending.resolve({ _tag: "Committed", version: 2 })
  reads.committed(pending, 2)
  for (let i = 0; i < count; i++) {
    reads.addCell(`k${i}`, { value, version: 1 }, 1, reads.rows.overflows)
    assert.strictEqual(reads.rows.has(`k${i}`), i >= count / 2, `k${i}`)
    assert.strictEqual(reads.mayHaveChanged({ start: `k${i}`, end: `k${i}\0` }, 1, -1), i < count / 2, `k${i}`)
  }
  assert.isBelow(looks, 10 * count)
})
