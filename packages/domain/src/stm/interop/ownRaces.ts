/**
 * Marks the races that Weft itself puts around a user's effect, such as a time limit or the guard of a lock. `races.ts`
 * refuses a transaction that waits for a change in one side (fiber) of a race, but exempts the marked races. Clients of
 * a server load this file, so it imports none of the guards.
 */
import * as Effect from "effect/Effect"
import { sharedByCopies } from "../../backend/copies.ts"
import type { AnyFiber } from "./fibers.ts"

const ownSides = /* @__PURE__ */ sharedByCopies("ownSides", () => new WeakSet<AnyFiber>())

/** Marks a side of a race whose other sides need not continue while its transaction waits for a change. */
export const asOwnSide = <A, E, R>(side: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.withFiber((fiber) => {
    if (fiber.cache.supervisor !== undefined) ownSides.add(fiber)
    return side
  })

export const isOwnSide = (fiber: AnyFiber): boolean => ownSides.has(fiber)
