/** Lets the calls of a user reach only the collections for which the user has a right (`Rights.ts`). */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import type { StoreKey } from "@weft/domain/extension"
import { Store } from "@weft/domain/Store"
import { Denied, make as storeError, type StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { mayUse } from "./Access.ts"
import { outsideTransactions } from "@weft/domain/internal"
import { rights } from "./Rights.ts"

export interface Target {
  /** The name of the collection. */
  readonly name: string
  readonly isWrite: boolean
  /** `undefined` for a tuple space in memory. */
  readonly store: StoreKey<any> | undefined
  /** Whether the call may wait, for example until there is an item to take. */
  readonly waits: boolean
}

/** Rights are in `Store`. Without that service, users may do nothing. */
const isAllowed = (user: string, { isWrite, name }: Target): Effect.Effect<boolean, StoreError> =>
  Effect.flatMap(Effect.serviceOption(Store), (store) =>
    Option.isNone(store)
      ? Effect.succeed(false)
      : rights.get(user).pipe(
          Effect.map((found) => Option.isSome(found) && mayUse(found.value, name, isWrite)),
          Effect.provideService(Store, store.value)
        )
  )

const check = (user: string, target: Target): Effect.Effect<void, StoreError> =>
  Effect.flatMap(isAllowed(user, target), (allowed) => (allowed ? Effect.void : Effect.fail(denied(user, target.name))))

/** Waits until the user has lost the right, then fails with `Denied`. */
const lossOfRight = (user: string, target: Target): Effect.Effect<never, StoreError, any> =>
  Tx.transact(Effect.andThen(check(user, target), Tx.retry))

/**
 * Runs a call if the user has the right for it, else fails with `Denied`. How it checks depends on where the data is:
 *
 * - In `Store`, like the rights: the transaction of the call also reads the right. So it can't commit after the user has
 *   lost the right.
 * - In another store: a transaction there can't read the rights. They are checked first. If `call` runs inside a
 *   transaction, each attempt checks them again.
 * - In a tuple space in memory: there are no attempts. So a call that waits is interrupted when the user loses the right.
 */
export const permitted = <A, E>(
  user: string,
  target: Target,
  call: Effect.Effect<A, E, any>
): Effect.Effect<A, E | StoreError, any> => {
  if (target.store === Store) return Tx.transactWith(Effect.andThen(check(user, target), call), { label: target.name })
  const checked = Effect.andThen(outsideTransactions(check(user, target)), call)
  return target.store === undefined && target.waits
    ? interruptedBy(outsideTransactions(lossOfRight(user, target)), checked)
    : checked
}

/** Interrupts a call when `failure` fails, and fails with the same error. If the call has ended first, its result counts. */
const interruptedBy = <A, E>(
  failure: Effect.Effect<never, StoreError, any>,
  call: Effect.Effect<A, E, any>
): Effect.Effect<A, E | StoreError, any> =>
  Effect.gen(function* () {
    const fiber = yield* Effect.forkChild(call)
    let error: StoreError | undefined
    yield* Effect.forkChild(
      Effect.flatMap(Effect.flip(failure), (reason) => {
        error = reason
        return Fiber.interrupt(fiber)
      })
    )
    const exit = yield* Fiber.await(fiber)
    return yield* error !== undefined && Exit.hasInterrupts(exit) ? Effect.fail(error) : exit
  })

/** The stream fails when the user loses the right. */
export const permittedStream = <A>(
  user: string,
  target: Target,
  stream: Stream.Stream<A, StoreError, any>
): Stream.Stream<A, StoreError, any> =>
  Stream.unwrap(Effect.as(check(user, target), Stream.interruptWhen(stream, lossOfRight(user, target))))

const denied = (user: string, name: string): StoreError =>
  storeError(
    new Denied({
      message: `User ${JSON.stringify(user)} may not do this with ${JSON.stringify(name)}. Nothing was read or written. Ask an administrator for the right`
    })
  )
