/**
 * Tests `IdleWorkers`, the stored list of a queue's idle workers: which one a job wakes, and what the end of a session
 * does.
 */
import { Effect } from "effect"
import { expect, it } from "vitest"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { Store } from "../../../src/index.ts"
import type { TxView } from "../../../src/stm/kernel/TxView.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import { IdleWorkers } from "../../../src/work/jobs/stored/IdleWorkers.ts"

const idle = new IdleWorkers("mails")

/** Lists workers as idle, runs a step, and returns the keys that are left. A worker that is woken leaves the list. */
const leftAfter = (keys: ReadonlyArray<string>, step: (tx: TxView) => void) =>
  Effect.gen(function* () {
    yield* Operation.make(Store, "join", (tx) => keys.forEach((key) => idle.join(tx, key)))
    yield* Operation.make(Store, "step", step)
    const all = { start: idle.list, end: prefixEnd(idle.list) }
    return yield* Operation.make(Store, "left", (tx) => tx.range(all).map(({ key }) => key))
  }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise)

it("a job wakes one worker: the oldest of those with the fewest jobs", async () => {
  const [oldest, newer, busier] = [idle.keyOf(0, 2, 9, "c"), idle.keyOf(0, 3, 8, "b"), idle.keyOf(1, 1, 7, "a")]
  expect(await leftAfter([oldest, newer, busier], (tx) => idle.wakeOne(tx))).toEqual([newer, busier])
})

it("the end of a session removes its workers, and wakes one other", async () => {
  const keys = ["a", "b", "dead", "dead"].map((session, i) => idle.keyOf(0, i, i, session))
  expect(await leftAfter(keys, (tx) => idle.removeSession(tx, "dead"))).toEqual([keys[1]])
})
