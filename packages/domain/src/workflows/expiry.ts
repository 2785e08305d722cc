/** Deletes executions that have ended long enough ago. Every process with workers does it, at slightly different times. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Random from "effect/Random"
import * as Tx from "../transaction/Tx.ts"
import { type Executions, now, together } from "./Executions.ts"

/** How many executions are deleted at a time. */
const pageSize = 100

/** A process waits up to this many milliseconds after an expiry. So deletions share commits, and processes rarely meet. */
const maxLateMillis = 60_000

const maxSleepMillis = 3_600_000

/** Deletes what has expired, also of workflows that no process has any more. Then sleeps until more may expire. */
export const expire = Effect.fnUntraced(function* (executions: Executions, keepMillis: number) {
  const { ended } = executions
  const limit = (yield* now) - keepMillis
  let sleepMillis = Math.min(keepMillis, maxSleepMillis)
  for (let next = yield* ended.first(); Option.isSome(next);) {
    const [workflow, at] = next.value[0]
    const from = [workflow, 0, ""] as const
    if (at > limit) sleepMillis = Math.min(sleepMillis, at - limit)
    else {
      const keys = yield* ended.keys({ from, until: [workflow, limit + 1, ""], limit: pageSize })
      yield* Effect.forEach(keys, (key) => Tx.transact(executions.deleteSome(key)), together)
    }
    next = yield* ended.first({ from: at > limit ? [workflow, Number.MAX_VALUE, ""] : from })
  }
  yield* Effect.sleep(sleepMillis + Math.min(keepMillis / 10, maxLateMillis) * (yield* Random.next))
})
