/** Which problems a Redis store reports about its server's memory. */
import { expect, it } from "vitest"
import { memoryProblems } from "../../src/internal/redis/memoryProblems.ts"

it("a nearly full server is an error, and only a warning if it may evict", () => {
  const levelsAt = (usedBytes: number, mayEvict = false) =>
    memoryProblems({ usedBytes, maxBytes: 100, mayEvict }).map(({ level }) => level)
  expect([levelsAt(89), levelsAt(90), levelsAt(90, true)]).toEqual([[], ["error"], ["warning"]])
})
