/** The option `transact` of a server function, which runs it in a transaction such as `PostgresTx.transact`. */
import * as Effect from "effect/Effect"
import { isTagged } from "effect/Predicate"
import type { SqlError } from "effect/sql/SqlError"
import { unavailable } from "@weft/domain/internal/errors"
import type { StoreKey } from "@weft/domain/unstable"

/** Runs a body as a transaction of a store. */
export type Transactor = (
  body: Effect.Effect<any, any, any>,
  options: { readonly label: string; readonly store: StoreKey<any> }
) => Effect.Effect<any, any, any>

/** `isSqlError` would bring Effect's SQL into the bundle of a browser. */
const isSqlError = (error: unknown): error is SqlError => isTagged(error, "SqlError")

/**
 * A function declares no Schema for a `SqlError` of the transaction itself, such as that of a lost connection. So such an
 * error becomes `Unavailable` if a retry may help, and else a defect. The errors of the body stay as they are.
 */
export const withStoreErrors =
  (transact: Transactor): Transactor =>
  (body, options) =>
    Effect.suspend(() => {
      let ofBody: unknown
      const watched = Effect.tapError(body, (error) => Effect.sync(() => (ofBody = error)))
      const isOwn = (error: unknown): error is SqlError => error !== ofBody && isSqlError(error)
      return Effect.catchIf(transact(watched, options), isOwn, (cause) => {
        const message = `The SQL transaction of ${JSON.stringify(options.label)} failed. Nothing was written. Call it again`
        return cause.isRetryable ? Effect.fail(unavailable(message, { code: "StoreLost", cause })) : Effect.die(cause)
      })
    })
