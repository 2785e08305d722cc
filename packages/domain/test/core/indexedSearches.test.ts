/**
 * `overlapFinder` and `leavesPresent` build an index for large inputs. Their results must equal those of a scan. Replay
 * with `WEFT_SEED=<seed>`.
 */
import { expect, it } from "vitest"
import type { CommitRequest, Write } from "../../src/core/commits/Commit.ts"
import { appendKey, leavesPresent } from "../../src/core/commits/Writes.ts"
import { overlapFinder } from "../../src/core/keys/overlapFinder.ts"
import { fromCounter } from "../../src/core/values/Value.ts"
import * as Prng from "../../testing/Prng.ts"

const seed = Prng.chooseSeed()
const random = Prng.make(seed)
const keyOf = (n: number): string => `${1000 + n}`
const someRange = () => {
  const from = random.below(400)
  return { start: keyOf(from), end: keyOf(from + random.between(1, 8)) }
}

it("`overlapFinder` finds an overlap if there is one, and looks at each range only a few times", () => {
  let looks = 0
  const ranges = Array.from({ length: 40 }, someRange)
  const find = overlapFinder(
    ranges.map(({ end, start }) => ({
      start,
      get end() {
        looks++
        return end
      }
    }))
  )
  for (let i = 0; i < 500; i++) {
    const { end, start } = someRange()
    const overlapping = ranges.filter((range) => start < range.end && range.start < end).map((range) => range.start)
    expect(overlapping.length > 0 ? overlapping : [undefined], `WEFT_SEED=${seed}`).toContain(find(start, end)?.start)
  }
  expect(looks).toBeLessThan(20 * ranges.length)
})

it("`leavesPresent` follows the last write of each key in a long request", () => {
  const value = fromCounter(1)
  const writes = Array.from({ length: 600 }, (_, index) =>
    random.pick<Write>([
      { _tag: "Set", key: keyOf(random.below(400)), value },
      { _tag: "Add", key: keyOf(random.below(400)), delta: 1 },
      { _tag: "Delete", key: keyOf(random.below(400)) },
      { _tag: "DeleteRange", ...someRange() },
      { _tag: "Append", prefix: keyOf(random.below(400)), index, suffix: "", value }
    ])
  )
  const request: CommitRequest = {
    id: undefined,
    resolvedBelow: 0,
    base: 0,
    atMillis: 0,
    reads: [],
    ranges: [],
    writes
  }
  const appended = writes.flatMap((write) => (write._tag === "Append" ? [appendKey(write, 7)] : []))
  for (const version of [7, 8]) {
    const present = new Set<string>()
    for (const write of writes) {
      if (write._tag === "Append") present.add(appendKey(write, version))
      else if (write._tag === "Delete") present.delete(write.key)
      else if ("key" in write) present.add(write.key)
      else if (write._tag === "DeleteRange")
        for (const key of present) if (write.start <= key && key < write.end) present.delete(key)
    }
    for (const key of [...Array.from({ length: 400 }, (_, n) => keyOf(n)), ...appended])
      expect(leavesPresent(request, version, key), `WEFT_SEED=${seed}`).toBe(present.has(key))
  }
})
