/**
 * Random histories of three typed clients and three servers, with faults of messages, processes, tokens and the store.
 * `check.ts` has the invariants. The short form plays 20, `WEFT_SCALE=full` 20,000, and both continue until each kind
 * of fault and of outcome has occurred. `WEFT_SEED` and `WEFT_HISTORIES` choose an exact range of seeds.
 */
import { expect, it } from "vitest"
import { checksCoverage } from "@weft/domain/test/luck"
import { faultNames } from "./faults.ts"
import { play } from "./History.ts"
import { count, expectNoViolations, first, kindsOf, timeout } from "./play.ts"

/** Histories without one of these would prove less than they seem to. */
const mustOccur = [
  ...kindsOf("fault", faultNames),
  ...kindsOf("fault", ["delayed request", "delayed response", "lost request", "lost response", "doubled request"]),
  ...kindsOf("fault", ["call to the store", "wrong clock", "reconnect in a busy store", "small yield budgets"]),
  "store: removed a row",
  ...kindsOf("call", ["ok", "Overdrawn", "NotUnique", "CommitUnknown", "Unavailable", "Denied", "interrupted"]),
  ...kindsOf("call", ["withdrawn", "withdrawn in a crowd"]),
  ...kindsOf("batch", ["sent", "sent again"]),
  ...kindsOf("key", ["repeated", "repeated after CommitUnknown"]),
  ...kindsOf("holder", ["got the lock", "got an item", "replaced while it stood still"]),
  ...kindsOf("lock", ["ok", "LockLost"]),
  ...kindsOf("stream", ["change", "gap", "result of a query", "Denied"])
]

it(
  `calls take effect in order and as reported, stale holders can't commit, streams are exact, in ${count} histories`,
  { timeout },
  async () => {
    const { played, totals } = await expectNoViolations("typedClients.simulation", play, mustOccur)
    if (checksCoverage && played >= 20) expect(totals.get("batch: history with one")).toBeGreaterThan(played / 2)
  }
)

it("the same seed always gives the same history", async () => {
  for (let seed = first; seed < first + Math.min(Math.ceil(count / 10), 100); seed++)
    expect((await play(seed)).log, `seed ${seed}`).toEqual((await play(seed)).log)
})
