/**
 * Refuses writes that escape a transaction through a promise. Async code in a body may call `runPromise`, which starts
 * a fiber without the transaction. Its writes would stay after a rollback, and be repeated after a conflict.
 * `promises.ts` puts that code in a region of the async context.
 */
import type * as Effect from "effect/Effect"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { inherited, type Region, withInherited } from "./asyncContext.ts"
import type { GuardedAttempt } from "./GuardedAttempt.ts"
import type { OpenPromise } from "./promises.ts"

const isOpenPromise = (region: Region): region is OpenPromise => region.kind === "promise" && !region.isOver

/** Whether a promise of some body has started the running code. */
export const isInPromiseOfBody = (): boolean => inherited().some(isOpenPromise)

/** Lets an effect write, and also the async code that it starts, which has no context to say so. */
export const outsidePromises = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  isInPromiseOfBody()
    ? withInherited(
        inherited().filter(({ kind }) => kind !== "promise"),
        self
      )
    : self

/** Returns an error if a promise of another transaction on the same store has started the running code. */
export const refuseEscapedWrite = ({ store, transaction }: GuardedAttempt): StoreError | undefined => {
  const escaped = inherited()
    .filter(isOpenPromise)
    .find(({ attempt }) => attempt.store === store && attempt.transaction !== transaction)
  if (escaped === undefined) return undefined
  const { label } = escaped.attempt.root
  return invalidInput(
    `Async code inside ${label === undefined ? "a transaction" : `the transaction "${label}"`} has written through runPromise, which is not part of that transaction. ` +
      "The write would stay after a rollback, and be repeated after a conflict, so nothing was written. " +
      "Yield the effect in the transaction, or run it with Effect.runPromiseWith(yield* Effect.context()). If it should commit by itself, wrap it in Tx.outside."
  )
}
