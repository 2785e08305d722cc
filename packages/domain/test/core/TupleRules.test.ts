/** What happens to the ticket and the tuple of a take when it ends, for every case. */
import { assert, it } from "@effect/vitest"
import {
  isDeadLetter,
  settleTake,
  type Settlement,
  type TakeEnd,
  type TakeCleanup
} from "../../src/core/sessions/TupleRules.ts"

const rows: ReadonlyArray<readonly [TakeEnd, waits: Settlement, has: Settlement]> = [
  ["received", "nothing", "deleteTuple"],
  ["done", "nothing", "deleteTuple"],
  ["cancelled", "deleteTicket", "requeue"],
  ["released", "deleteTicket", "return"],
  ["died", "deleteTicket", "return"]
]

for (const [end, waits, has] of rows) {
  it(`${end}: a ticket ${waits}, a tuple ${has}, nothing twice`, () => {
    const cleanups: ReadonlyArray<readonly [TakeCleanup, Settlement]> = [
      ["ticket", waits],
      ["restore", has],
      [undefined, "nothing"]
    ]
    for (const [cleanup, want] of cleanups) assert.strictEqual(settleTake(cleanup, end), want)
  })
}

it("a tuple may return as often as the space allows", () => {
  assert.deepStrictEqual(
    [1, 2, 3].map((returns) => isDeadLetter(returns, 2)),
    [false, false, true]
  )
})
