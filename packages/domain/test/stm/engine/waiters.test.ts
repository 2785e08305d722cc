/** Which waiting transactions a commit wakes, and what finding them costs. */
import { assert, it } from "vitest"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { type Waiter, Waiters } from "../../../src/stm/waiting/Waiters.ts"
import { Prng } from "../../../testing/Prng.ts"

const waiterFor = (start: string, end: string): Waiter => ({
  keys: [],
  ranges: [{ start, end }],
  version: 0,
  wake: () => {}
})

it("a changed key wakes exactly those whose ranges contain it", () => {
  const seed = Number(process.env["WEFT_SEED"] ?? 4711)
  const prng = new Prng(seed)
  const text = () => Array.from({ length: prng.below(5) }, () => prng.pick(["\0", "a", "b", "c", "\xfe"])).join("")
  for (let round = 0; round < 300; round++) {
    const waiters = new Waiters()
    const all = Array.from({ length: 20 }, () => {
      const start = text()
      return waiterFor(start, prng.below(2) === 0 ? prefixEnd(start) : text())
    })
    for (const waiter of all) waiters.add(waiter)
    for (let i = 0; i < 10; i++) {
      const key = text()
      waiters.add(waiterFor(text(), text()))
      const left = waiters.snapshot().filter(({ ranges: [range] }) => !(range!.start <= key && key < range!.end))
      waiters.notify(1, [key])
      assert.deepStrictEqual(waiters.snapshot(), left, `WEFT_SEED=${seed}, round ${round}, key ${JSON.stringify(key)}`)
    }
  }
})

it("a commit costs O(log n) if n wait for other ranges", () => {
  const waiters = new Waiters()
  for (let i = 0; i < 10_000; i++) waiters.add(waiterFor(`queue ${i}\0\x09`, prefixEnd(`queue ${i}\0\x09`)))
  waiters.notify(1, ["queue 7\0\x09x", "other"])
  assert.strictEqual(waiters.wakeUps, 1)
  assert.isAtMost(waiters.byRange.comparisons, 4 * Math.log2(10_000))
})

it("a waiter is still woken after the keys of many others were cleaned up", () => {
  const waiters = new Waiters()
  const waiterOf = (key: string): Waiter => ({ keys: [key], ranges: [], version: 0, wake: () => {} })
  waiters.add(waiterOf("kept"))
  for (let i = 0; i < 20_000; i++) {
    const waiter = waiterOf(`key ${i}`)
    waiters.add(waiter)
    waiters.remove(waiter)
  }
  waiters.notify(1, ["kept"])
  assert.deepStrictEqual([waiters.wakeUps, waiters.size], [1, 0])
})
