/** The advice that errors give in a function or a query, neither of which can run code outside its transaction. */
import * as Effect from "effect/Effect"
import { attemptOf, OwnAdvice } from "@weft/domain/internal"

/** Returns a function that makes the body of a transaction, whose refusals then give this advice. */
const advising = (text: string) => {
  const advice = new OwnAdvice(text)
  return <A, E, R>(body: () => Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
    Effect.withFiber((fiber) => {
      const { transaction } = attemptOf(fiber)!
      if (transaction.find(OwnAdvice.is) === undefined) transaction.join(advice)
      return body()
    })
}

export const asFunction = advising(
  "A server function is a single transaction. For work that must happen, add a job with a result to a queue of the same store, and let the client wait for it. For a lock, let the client take it around its call. To run in a partition, give the function the option `partition`. For anything else, write an RPC of your own, which can call the function."
)

export const asQuery = advising(
  "A server query is a single read-only transaction. Let the client make the other call itself, or write an RPC of your own, which can call the query."
)
