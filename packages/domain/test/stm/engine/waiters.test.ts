/**
 * `Waiters`: which blocked transactions a commit wakes, and what finding them costs. A waiter may have a filter
 * (`wakes`), which sees the changed keys and decides whether it wakes, and a `feed`, the change stream that it listens
 * to.
 */
import { assert, it } from "vitest"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { type Waiter, Waiters } from "../../../src/stm/waiting/Waiters.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import { Situations } from "../../support/Situations.ts"

const waiterFor = (start: string, end: string): Waiter => ({
  keys: [],
  ranges: [{ start, end }],
  version: 0,
  wake: () => {}
})

it("a changed key wakes exactly the waiters whose ranges contain it", () => {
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

it("notify wakes a waiter once, and passes its filter the changed keys that it has read, only from its own feed", async () => {
  const situations = new Situations([
    "a filter gets several keys",
    "a key is read twice",
    "another feed",
    "an old commit"
  ])
  const prng = new Prng(chooseSeed())
  const [keys, feeds] = [
    ["a", "b", "c", "d", "e"],
    [undefined, {}, {}]
  ]
  const some = (most: number) => prng.shuffle(keys).slice(0, prng.below(most + 1))
  const waiters = new Waiters()
  const waiting = new Map<Waiter, { readonly id: number; readonly passes: boolean }>()
  const events: Array<string> = []
  for (let id = 0; id < 1_000; id++) {
    const passes = prng.chance(0.5)
    const wakes = (version: number, touched: ReadonlyArray<string>) => {
      events.push(`${id} sees ${touched.join()} at ${version}`)
      return passes
    }
    const added: Waiter = {
      keys: some(2),
      ranges: some(2).map((start) => ({ start, end: prng.pick(keys) })),
      version: id - 1 + prng.below(3),
      wakes: prng.chance(0.6) ? wakes : undefined,
      feed: prng.pick(feeds),
      wake: () => events.push(`${id} wakes`)
    }
    waiters.add(added)
    waiting.set(added, { id, passes })

    const [changed, feed] = [some(3), prng.pick(feeds)]
    const expected: Array<string> = []
    for (const [waiter, own] of waiting) {
      const readsOf = (key: string) =>
        Number(waiter.keys.includes(key)) + waiter.ranges.filter(({ end, start }) => start <= key && key < end).length
      const touched = changed.filter((key) => readsOf(key) > 0)
      if (touched.length === 0) continue
      const [isOld, isForeign] = [id <= waiter.version, waiter.wakes !== undefined && waiter.feed !== feed]
      situations.note("an old commit", isOld)
      situations.note("another feed", isForeign)
      if (isOld || isForeign) continue
      if (waiter.wakes !== undefined) {
        expected.push(`${own.id} sees ${touched.join()} at ${id}`)
        situations.note("a filter gets several keys", touched.length > 1)
        situations.note("a key is read twice", readsOf(touched[0]!) > 1)
        if (!own.passes) continue
      }
      expected.push(`${own.id} wakes`)
      waiting.delete(waiter)
    }
    waiters.notify(id, changed, feed)
    assert.isFalse(
      events.some((event) => event.endsWith("wakes")),
      "A waiter has run on the stack of the commit"
    )
    await Promise.resolve()
    assert.sameMembers(events.splice(0), expected, `WEFT_SEED=${prng.seed}, commit ${id}`)

    const leaving = waiting.size > 8 ? prng.pick([...waiting.keys()]) : undefined
    if (leaving !== undefined) assert.strictEqual(waiters.remove(leaving), waiting.delete(leaving))
    assert.strictEqual(waiters.size, waiting.size)
  }
  situations.assertAllReached()
})

it("notify takes O(log n) comparisons with n waiters on other ranges", () => {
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
