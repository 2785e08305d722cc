/**
 * Puts a time limit on the body of a server function that has no `timeout`. A browser client's mutations run in order
 * and have no time limit, so a body that hangs would block all later ones.
 *
 * The limit starts anew with each run of the body. `Tx.retry` ends a run, so a wait for data does not count.
 */
import * as Effect from "effect/Effect"
import type { StoreKey } from "@weft/domain/unstable"
import { asOwnSide, outsideTransactions } from "@weft/domain/internal"
import { limitExceeded } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/** Less than the default `timeout` of a client, so that the caller learns that nothing was written. */
const maxBodyMillis = 20_000

const stepMillis = 2_000

/**
 * Fails after `maxBodyMillis` in which the store has responded. The body may only be waiting for its store, and a
 * mutation must survive an outage. So the time passes in steps, and each step also waits for a response of the store.
 */
const expiry = Effect.fnUntraced(function* <Id>(name: string, store: StoreKey<Id>) {
  const { engine } = yield* store
  for (let millis = 0; millis < maxBodyMillis; millis += stepMillis) {
    yield* Effect.sleep(stepMillis)
    yield* Effect.ignore(outsideTransactions(engine.retryingReads.read({ keys: [], ranges: [] })))
  }
  return yield* limitExceeded(
    `The body of function ${JSON.stringify(name)} did not end within ${maxBodyMillis} ms (maxBodyMillis). Nothing was written. Find out what it waits for, or give the function a timeout`,
    { limit: "maxBodyMillis", max: maxBodyMillis, actual: maxBodyMillis }
  )
})

/** Returns the function that puts a body under the limit. A body that never waits starts no timer. */
export const bodyLimit = <Id>(name: string, store: StoreKey<Id>) => {
  const expired = expiry(name, store)
  return <A, E, R>(body: Effect.Effect<A, E, R>): Effect.Effect<A, E | StoreError, R | Id> =>
    Effect.raceFirst(asOwnSide(body), expired)
}
