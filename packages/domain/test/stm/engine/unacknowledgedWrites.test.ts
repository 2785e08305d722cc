/**
 * Compares `UnacknowledgedWrites` with a plain list of the same commits, in random order of adding, resolving and
 * withdrawing. It must find the newest write of each key, and must not keep keys that nobody writes any more. Replay with
 * `WEFT_SEED=<seed> npx vitest run packages/domain/test/stm/engine/unacknowledgedWrites.test.ts`.
 */
import { expect, it } from "vitest"
import { Journal } from "../../../src/core/commits/Journal.ts"
import { fromCounter, toCounter } from "../../../src/core/values/Value.ts"
import { type Lineage, PendingCommit } from "../../../src/stm/commits/PendingCommit.ts"
import { computeValue, UnacknowledgedWrites } from "../../../src/stm/commits/UnacknowledgedWrites.ts"
import { tooOld } from "../../../src/stm/kernel/AbortReason.ts"
import * as Prng from "../../../testing/Prng.ts"
import { text } from "../support.ts"

const seed = Prng.chooseSeed()
const replay = `replay: WEFT_SEED=${seed} npx vitest run packages/domain/test/stm/engine/unacknowledgedWrites.test.ts`

it("finds the newest pending write of every key, and drops keys without one", () => {
  const random = Prng.make(seed)
  const unacknowledged = new UnacknowledgedWrites()
  const open: Array<PendingCommit> = []
  const keyOf = (n: number) => `k${String(n).padStart(6, "0")}`
  let keys = 0
  let heldMost = 0
  for (let position = 0; position < 20_000; position++) {
    const journal = new Journal()
    for (let i = random.between(1, 3); i > 0; i--) {
      // Half of the writes go to eight recurring keys, and half to new keys.
      const key = keyOf(random.chance(0.5) ? random.below(8) : ++keys + 8)
      journal.addRead(key, undefined)
      const kind = random.unit()
      if (kind < 0.2) journal.delete(key)
      else if (kind < 0.4) journal.add(key, 1)
      else journal.set(key, text(`${position}`))
    }
    const pending = new PendingCommit(position, 0, journal)
    pending.status = "sent"
    unacknowledged.add(pending)
    open.push(pending)
    while (open.length > 0 && random.chance(open.length > 16 ? 0.9 : 0.4)) {
      const [resolved] = open.splice(random.chance(0.8) ? 0 : random.below(open.length), 1)
      resolved!.resolve(
        random.chance(0.5) ? { _tag: "Committed", version: position } : { _tag: "Stale", stale: tooOld }
      )
      unacknowledged.remove(resolved!)
      // Otherwise the newest commit of a constantly written key would retain all earlier ones.
      expect(resolved!.reads, replay).toEqual([])
    }
    heldMost = Math.max(heldMost, unacknowledged.size)
    for (const key of [keyOf(random.below(8)), keyOf(keys + 8 - random.below(20))]) {
      const newest = open.findLast(({ writes }) => writes.some((write) => "key" in write && write.key === key))
      expect(unacknowledged.get(key)?.pending, `${replay} (${position}, ${key})`).toBe(newest)
      expect(unacknowledged.writes(key, `${key}\0`), `${replay} (${position}, ${key})`).toBe(newest !== undefined)
    }
  }
  expect(keys, replay).toBeGreaterThan(10_000)
  expect(heldMost, replay).toBeLessThan(1_000)
  for (const pending of open.splice(0)) {
    pending.resolve({ _tag: "Committed", version: 1 })
    unacknowledged.remove(pending)
  }
  expect(unacknowledged.size, replay).toBe(0)
})

it("computes a counter's value from its stored value and the pending writes, unless a lineage was broken", () => {
  const random = Prng.make(seed)
  const unacknowledged = new UnacknowledgedWrites()
  const keys = ["a", "b", "c"]
  const stored = new Map(keys.map((key) => [key, 0]))
  const open: Array<PendingCommit> = []
  let lineage: Lineage = { version: 0, isBroken: false }
  let told = 0
  const applied = (before: number, { writes }: PendingCommit, key: string) =>
    writes.reduce((sum, write) => {
      if (write._tag === "Set" && write.key === key) return toCounter(write.value)!
      return write._tag === "Add" && write.key === key ? sum + write.delta : sum
    }, before)
  for (let position = 0; position < 10_000; position++) {
    const n = random.between(1, 1_000)
    const key = random.pick(keys)
    const write = random.chance(0.2)
      ? ({ _tag: "Set", key, value: fromCounter(n) } as const)
      : ({ _tag: "Add", key, delta: n } as const)
    const pending = new PendingCommit(position, 0, new Journal(), [write])
    pending.status = "sent"
    pending.lineage = lineage
    unacknowledged.add(pending)
    open.push(pending)
    while (open.length > 0 && random.chance(open.length > 12 ? 0.9 : 0.45)) {
      // Requests commit in their order. Any may be refused; later ones don't depend on it.
      const isCommitted = random.chance(0.5)
      const [resolved] = open.splice(isCommitted ? 0 : random.below(open.length), 1)
      if (isCommitted) for (const at of keys) stored.set(at, applied(stored.get(at)!, resolved!, at))
      else if (resolved!.lineage === lineage) lineage = { version: position, isBroken: false }
      resolved!.resolve(isCommitted ? { _tag: "Committed", version: position } : { _tag: "Stale", stale: tooOld })
      unacknowledged.remove(resolved!)
    }
    for (const at of keys) {
      const where = `${replay} (${position}, ${at})`
      const writers = open.filter(({ writes }) => writes.some((other) => "key" in other && other.key === at))
      const newest = unacknowledged.get(at)
      expect(newest?.pending, where).toBe(writers.at(-1))
      if (newest === undefined || newest.pending.lineage !== lineage) continue
      if (!newest.isKnown) computeValue(newest, { value: fromCounter(stored.get(at)!), version: 1 })
      if (newest.isKnown) {
        told++
        const sum = writers.reduce((before, writer) => applied(before, writer, at), stored.get(at)!)
        expect(toCounter(newest.cell!.value), where).toBe(sum)
      } else {
        expect(open, where).toContain(newest.obstacle)
        expect(newest.obstacle!.lineage, where).not.toBe(lineage)
      }
    }
  }
  expect(told, replay).toBeGreaterThan(1_000)
})
