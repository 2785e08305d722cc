/** Deletes executions that have ended long enough ago. Every process with workers does it, at slightly different times. */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Random from "effect/Random"
import type * as Scope from "effect/Scope"
import { encode } from "../../../core/keys/KeyCodec.ts"
import type { CleanupTask } from "../../../stm/client/DueWork.ts"
import { Store } from "../../../stm/store/Store.ts"
import * as Tx from "../../../stm/Tx.ts"
import { type Executions, now, together } from "./Executions.ts"
import { forever } from "./outcomes.ts"

/** How many executions are deleted at a time. */
const pageSize = 100

/**
 * A process waits up to this many milliseconds after an expiry. So deletions share commits, and processes rarely
 * conflict.
 */
const maxLateMillis = 60_000

const maxSleepMillis = 3_600_000

/**
 * Deletes some of what has expired, also of workflows that no process has any more. Returns the time at which to call
 * it again.
 */
export const expireSome = Effect.fnUntraced(function* (executions: Executions, keepMillis: number) {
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
      if (keys.length === pageSize) return Number.NEGATIVE_INFINITY
    }
    next = yield* ended.first({ from: at > limit ? [workflow, Number.MAX_VALUE, ""] : from })
  }
  return (yield* now) + sleepMillis + Math.min(keepMillis / 10, maxLateMillis) * (yield* Random.next)
})

/**
 * Makes the deletion a cleanup task of this process, until `scope` closes. If a later run of the task finds no ended
 * execution, the task waits until an execution ends, instead of polling. The first run does not wait, so that a
 * short-lived process need not subscribe to changes.
 */
export const startExpiry = Effect.fnUntraced(function* (
  executions: Executions,
  keepMillis: number,
  scope: Scope.Scope
) {
  const { engine } = yield* Store
  // The scope closes before the store does, and a short-lived process runs its cleanup tasks only when the store
  // closes.
  const isOver = () => scope.state._tag === "Closed" && !engine.isClosing
  const key = encode([null, "executions", engine.uniqueNumber()])
  const clock = yield* Clock.Clock
  const hasAny = Effect.map(executions.ended.first(), Option.isSome)
  let runs = 0
  const step: CleanupTask["step"] = Effect.gen(function* () {
    if (isOver()) return undefined
    if (runs++ === 0 || engine.isClosing || (yield* hasAny)) return yield* expireSome(executions, keepMillis)
    const anyEnded = forever(Tx.transact(Effect.flatMap(hasAny, Tx.check)))
    const later = Effect.map(anyEnded, () => schedule(engine.nowMillis(clock)))
    return yield* Effect.as(Effect.forkIn(later, scope), undefined)
  })
  const schedule = (dueMillis: number) =>
    engine.dueWork.schedule({ key, store: Store, step }, dueMillis, clock, "ownWrite")
  schedule(Number.POSITIVE_INFINITY)
})
