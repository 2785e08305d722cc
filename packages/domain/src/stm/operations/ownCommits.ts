/**
 * Runs an operation that changes the user's data in commits of its own, instead of joining the caller's transaction.
 * `Tx.explain` promises to change nothing, and dropping the writes of its own transaction would not stop such commits.
 * So these operations go through `withOwnCommits`, which replaces or refuses them there.
 */
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import type { StoreError } from "../../backend/StoreError.ts"
import { engineIn } from "../engine/Engine.ts"
import type { StoreKey } from "../engine/StoreKey.ts"
import { outsideTransactions } from "../context/outsideTransactions.ts"
import { attemptOf, transact } from "../run/runTransaction.ts"

/** Whether a fiber runs in the body of `Tx.explain`. */
export const isExplained = (fiber: Fiber.Fiber<unknown, unknown>): boolean => {
  const attempt = attemptOf(fiber)
  return attempt !== undefined && engineIn(attempt).standsIn !== undefined
}

/**
 * Runs `self` in transactions of its own. In the body of `Tx.explain`, `instead` runs in its place, and must commit nothing.
 * Without `instead`, the call dies there, with a message that begins with `what`.
 */
export const withOwnCommits = <A, E, R>(
  what: string,
  self: Effect.Effect<A, E, R>,
  instead?: () => Effect.Effect<A, E, R>
): Effect.Effect<A, E, R> =>
  Effect.withFiber((fiber) => {
    if (!isExplained(fiber)) return outsideTransactions(self)
    if (instead !== undefined) return outsideTransactions(instead())
    return Effect.die(new Error(`${what} commits on its own, so Tx.explain can't run it. Nothing was changed.`))
  })

/**
 * A dry run: returns the result of `self`, but makes its transaction fail, so that the engine drops the writes and the
 * hooks.
 */
export const withoutCommit = <A, E, R>(
  self: Effect.Effect<A, E, R>,
  store: StoreKey<any>
): Effect.Effect<A, E | StoreError, R> => {
  let ended: { readonly value: A } | undefined
  const body = Effect.flatMap(self, (value) => Effect.fail((ended = { value })))
  return Effect.catchIf(
    transact(body, store, {}),
    (error) => ended !== undefined && error === ended,
    () => Effect.succeed(ended!.value)
  )
}
