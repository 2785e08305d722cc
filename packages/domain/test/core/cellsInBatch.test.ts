/**
 * Applying a batch of commits (`apply`, `CellsInBatch`) takes time linear in its length, not quadratic. These tests
 * count reads only. The conformance suite checks the results of long batches.
 */
import { assert, it } from "vitest"
import { apply, type View } from "../../src/core/commits/Apply.ts"
import { CellsInBatch } from "../../src/core/commits/CellsInBatch.ts"
import { defaults } from "../../src/core/commits/Limits.ts"
import { take } from "../../testing/backend/Law.ts"
import { textValue } from "../../testing/backend/values.ts"

const length = 200
const cell = { value: textValue("x"), version: 1 }
const queue = Array.from({ length }, (_, i) => ({ key: `q${1000 + i}`, cell }))

it("takes of one batch don't read again what the earlier ones have taken", () => {
  let read = 0
  const view: View = {
    version: 1,
    versionWatermark: 0,
    limits: defaults,
    cell: (key) => queue.find((entry) => entry.key === key)?.cell,
    entries: (start, end, limit) => {
      const found = queue.filter(({ key }) => start <= key && key < end).slice(0, limit)
      read += found.length
      return found
    },
    changed: () => false,
    client: () => undefined
  }
  const rest = { resolvedBelow: 0, base: 1, atMillis: 0, reads: [], ranges: [], writes: [take("q", 1, "t")] }
  const { delta } = apply(
    view,
    queue.map((_, sequence) => ({ id: { client: "one", sequence }, ...rest }))
  )
  assert.strictEqual(delta.commits.length, length)
  assert.isAtMost(read, 3 * length)
})

it("a search in an empty range does not scan the changed keys outside it", () => {
  const cells = new CellsInBatch({ cell: () => undefined, entries: () => [] })
  let comparisons = 0
  for (const { key } of queue) {
    // Each comparison with a string calls this key's `toString`, which counts the comparisons.
    cells.set(
      {
        toString: () => {
          comparisons++
          return key
        }
      } as string,
      cell
    )
    assert.isEmpty(cells.entries("idle", "idlf", 1))
  }
  assert.isAtMost(comparisons, 8 * length * Math.log2(length))
})

it("the deletion of a range reads none of its cells by key, which the file store would cache", () => {
  let reads = 0
  const view: View = {
    version: 1,
    versionWatermark: 0,
    limits: defaults,
    cell: () => {
      reads++
      return cell
    },
    entries: () => queue,
    changed: () => false,
    client: () => undefined
  }
  const writes = [{ _tag: "DeleteRange", start: "q", end: "r" }] as const
  const id = { client: "one", sequence: 0 }
  const { delta } = apply(view, [{ id, resolvedBelow: 0, base: 1, atMillis: 0, reads: [], ranges: [], writes }])
  assert.deepEqual(
    delta.commits[0]!.changes,
    queue.map(({ key }) => ({ key, before: cell, after: undefined }))
  )
  assert.strictEqual(reads, 0)
})
