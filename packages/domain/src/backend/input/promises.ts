/**
 * Refuses handlers and bodies that return a promise. Effect does not wait for a promise in a result, as in
 * `Effect.sync(() => send(mail))`. The job would be completed, the transaction committed or the lock released while the
 * work still runs, and its failure would be lost. Clients of a server use this too, so it imports nothing of the engine.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"

/**
 * `unknown`, unless `A` may be a promise. A parameter of the type `Effect<A> & NoPromise<A>` then does not compile.
 * A type parameter passes the first test, so generic functions need no constraint.
 */
export type NoPromise<A> = [A & {}] extends [{ readonly then?: undefined; readonly toString: unknown }]
  ? unknown
  : [Extract<A, PromiseLike<unknown>>] extends [never]
    ? unknown
    : { readonly "this result is a promise, and nothing would wait for it; use Effect.tryPromise": never }

/** Also true for the queries of Drizzle and Prisma, which don't even begin until their `then` is called. */
export const isPromise = (value: unknown): boolean =>
  typeof value === "object" && value !== null && typeof (value as { readonly then?: unknown }).then === "function"

const defect = (what: string, outcome: string) => (): Exit.Exit<never> =>
  Exit.die(
    new TypeError(
      `${what} returned a promise, and Effect does not wait for it. ${outcome}, but the promise may still be running. ` +
        "Return an Effect that waits, such as Effect.tryPromise(() => work())"
    )
  )

/** The defect for each kind of work that has returned a promise. */
export const returnedPromise = {
  handler: /* @__PURE__ */ defect("A handler", "Its attempt failed"),
  transaction: /* @__PURE__ */ defect("The body of a transaction", "Nothing was written"),
  step: /* @__PURE__ */ defect("A step", "It is not stored as done"),
  lock: /* @__PURE__ */ defect("The work under a lock", "The lock does not protect it")
}

/**
 * Runs `self`, and dies if its result is a promise. It also dies if `self` itself is a promise, as from an `async`
 * function.
 */
export const withoutPromise = <A, E, R>(
  kind: keyof typeof returnedPromise,
  self: Effect.Effect<A, E, R>
): Effect.Effect<A, E, R> =>
  isPromise(self)
    ? returnedPromise[kind]()
    : Effect.flatMap(self, (value) => (isPromise(value) ? returnedPromise[kind]() : Exit.succeed(value)))
