/** The memory of the read cache of remote stores. */
import { expect, it } from "vitest"
import { ReadCache } from "../../src/backend/ReadCache.ts"
import { Value } from "../../src/core/values/Value.ts"

const maxBytes = 256 * 1024
const keys = Array.from({ length: 4000 }, (_, i) => `key ${i}`.padEnd(40))
const rangeAt = (start: string) => ({ start, end: `${start}~` })
const sum = (sizes: ReadonlyArray<number>) => sizes.reduce((a, b) => a + b, 0)

it.each([10, 1000, maxBytes / 32, maxBytes])("values of %i bytes never take more than the limit", (size) => {
  const cache = new ReadCache(maxBytes)
  const value = new Value(new Uint8Array(size))
  keys.forEach((key, since) => {
    const version = since + 1
    const cell = { value, version }
    const reply = { version, recentKeys: [[key]], cells: [cell], ranges: [[{ key, cell }]] }
    cache.addRead({ keys: [key], ranges: [rangeAt(key)] }, reply, since)
  })
  // The newest first, because a lookup may evict older cells.
  const cells = keys.toReversed().filter((key) => cache.cell(key) !== "unknown")
  const ranges = keys.filter((key) => cache.range(rangeAt(key)) !== undefined)
  const logged = keys.filter((_, since) => cache.recentKeys(since, since + 1).length > 0)
  const bytes = sum([...cells, ...ranges].map((key) => key.length + size)) + sum(logged.map((key) => key.length))
  expect(bytes).toBeLessThanOrEqual(maxBytes)
  expect(cells[0]).toBe(size < maxBytes ? keys.at(-1) : undefined)
  expect(logged.at(-1)).toBe(keys.at(-1))
})
