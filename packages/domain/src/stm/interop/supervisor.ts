/**
 * Follows the fibers of a transaction's body with a `Supervisor` of Effect. When one starts, blocks, continues or ends,
 * this notifies the *guards* that refuse what can't work in a body: `sharedWork.ts` and `races.ts`.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Supervisor from "effect/Supervisor"
import { sharedByCopies } from "../../backend/copies.ts"
import type { AnyFiber, FiberInternals } from "./fibers.ts"
import { attemptAround } from "./GuardedAttempt.ts"
import { followingPromises } from "./promises.ts"
import { followRaces, racesOf } from "./races.ts"
import { inheritWork, noteBlocked, noteResumed, refusingTxRefs } from "./sharedWork.ts"
import { refusingSqlWrites } from "./sqlWrites.ts"

const supervisor = sharedByCopies("supervisor", (): Supervisor.Supervisor => ({
  onStart(fiber, parent) {
    const attempt = attemptAround(fiber)
    const starter = parent ?? Fiber.getCurrent()
    if (attempt === undefined || starter === undefined) return
    const isRoot = parent === undefined
    if (isRoot && attemptAround(starter)?.transaction !== attempt.transaction) return
    inheritWork(fiber, starter, attempt, isRoot)
    followRaces(attempt).onStart(fiber, starter, isRoot)
  },
  onBlock(fiber) {
    const attempt = attemptAround(fiber)
    if (attempt === undefined) return
    noteBlocked(fiber)
    racesOf(attempt)?.onBlock(fiber)
  },
  onUnblock(fiber) {
    const attempt = attemptAround(fiber)
    if (attempt === undefined) return
    noteResumed(fiber, attempt)
    racesOf(attempt)?.onUnblock(fiber)
  },
  onEnd(fiber, exit) {
    const attempt = attemptAround(fiber)
    if (attempt !== undefined) racesOf(attempt)?.onEnd(fiber, exit, attempt)
  }
}))

const combinedWith = (other: Supervisor.Supervisor | undefined): Supervisor.Supervisor =>
  other === undefined ? supervisor : Supervisor.combine(other, supervisor)

/** Adds the guards to the context of a fiber that begins a transaction. */
export const withGuards = (context: Context.Context<never>, fiber: AnyFiber): Context.Context<never> =>
  followingPromises(context, fiber).pipe(
    refusingSqlWrites,
    Context.add(Supervisor.Supervisor, combinedWith(fiber.cache.supervisor)),
    Context.add(Effect.Transaction, refusingTxRefs)
  )

/**
 * Effect gives a fiber its supervisor only at its start, so this sets the field. It stays set, because the supervisor
 * ignores a fiber that is in no transaction.
 */
export const supervise = (fiber: AnyFiber): void => {
  const internals = fiber as FiberInternals
  if (internals.supervisor !== supervisor) internals.supervisor = combinedWith(internals.supervisor)
}
