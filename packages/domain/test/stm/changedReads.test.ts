/** `changedReads` validates a read set. For a counter, it must compare the value as well as the version. */
import { assert, it } from "@effect/vitest"
import { fromCounter } from "../../src/core/values/Value.ts"
import { changedReads } from "../../src/stm/reads/Fetcher.ts"

it("a counter with the same version counts as changed if the read missed a foreign addition", () => {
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
