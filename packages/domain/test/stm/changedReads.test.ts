/** What counts as changed when a transaction checks its reads. */
import { assert, it } from "@effect/vitest"
import { fromCounter } from "../../src/core/values/Value.ts"
import { changedReads } from "../../src/stm/reads/Fetcher.ts"

it("a sum of the right version that lacks an addition of another process has changed", () => {
  // This process has added 1 to 5 while another one did the same. Its commit got version 3.
  const entriesOf = (sum: number) => [{ key: "n", cell: { version: 3, value: fromCounter(sum) } }]
  const check = (read: number, now: number) =>
    changedReads([], [{ start: "a", end: "z", entries: entriesOf(read) }], {
      version: 3,
      cells: [],
      ranges: [entriesOf(now)]
    })
  assert.isDefined(check(6, 7))
  assert.isUndefined(check(7, 7))
})
