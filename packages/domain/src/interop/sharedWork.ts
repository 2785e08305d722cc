/**
 * Keeps *shared work* out of transactions: the lookup of a cache, the acquisition of a shared resource, and a batch of
 * requests. Effect runs these with the services of their first caller, and so in that caller's transaction. Other callers
 * would get values that were never committed, and their reads and writes would count for the wrong transaction.
 *
 * Running such work outside the transaction by default would be wrong in silence, too: a body that writes what it has
 * read through a cache would lose updates. So the transaction is refused, and the user chooses.
 *
 * `supervisor.ts` follows the fibers that start in a body, because shared work may fork. An operation of the body's own
 * fiber pays one comparison.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { sharedByCopies } from "../backend/copies.ts"
import { type SharedKind, SharedWorkInTransaction, TxRefInTransaction } from "./defects.ts"
import { refusingState } from "./effectTx.ts"
import { isLookupOfRcMap, sharedKindOf, waitsForRequest } from "./fiberFrames.ts"
import { type AnyFiber, type FiberInternals, isInterrupted } from "./fibers.ts"
import { attemptAround, type GuardedAttempt } from "./GuardedAttempt.ts"

/** Whether an effect is meant to be outside the transactions of its callers, so that it may be shared work. */
export const IsOutside = Context.Reference<boolean>("@weft/domain/IsOutside", { defaultValue: () => false })

export interface SharedWork {
  readonly kind: SharedKind
  /** The fibers that may keep the result. One cache may ask another. */
  readonly keepers: ReadonlyArray<AnyFiber>
}

const state = sharedByCopies("sharedWork", () => ({
  /** The shared work of fibers whose own stack does not show it. */
  workOf: new WeakMap<AnyFiber, () => SharedWork | undefined>(),
  /** Number of fibers that are blocked in a body. */
  blocked: 0,
  /** The fibers that have begun a transaction while a body was blocked, and the `cache` of each. */
  storeUsers: new WeakSet<object>()
}))

const within = (around: SharedWork | undefined, kind: SharedKind, fiber: AnyFiber): SharedWork => ({
  kind,
  keepers: [fiber, ...(around?.keepers ?? [])]
})

/** Returns the shared work between a fiber and its transaction. Shared work may begin a transaction of its own. */
export const sharedWorkOf = (fiber: AnyFiber, { transaction }: GuardedAttempt): SharedWork | undefined => {
  if (fiber === transaction.fiber) return undefined
  const kind = sharedKindOf(fiber)
  const around = state.workOf.get(fiber)?.()
  return kind === undefined ? around : within(around, kind, fiber)
}

/** Says which shared work a fiber belongs to, whichever fiber has started it. */
export const assignWork = (fiber: AnyFiber, work: () => SharedWork | undefined): void =>
  void state.workOf.set(fiber, work)

/** Returns a failure if a fiber must not use an attempt. `given` replaces the usual defect. */
export const refuseSharedWork = (
  fiber: AnyFiber,
  attempt: GuardedAttempt,
  given?: Error
): Exit.Exit<never> | undefined => {
  const work = sharedWorkOf(fiber, attempt)
  if (work === undefined) return undefined
  const defect = given ?? new SharedWorkInTransaction(attempt.root.label, work.kind)
  attempt.refuse(defect)
  // A cache would keep a plain defect for all later callers, but it drops an interruption. `PersistedCache` stores even
  // that, unless its fiber is interrupted itself. `interruptUnsafe` would hide the defect from the other callers.
  const cause = Cause.combine(Cause.die(defect), Cause.interrupt(fiber.id))
  for (const each of [fiber, ...work.keepers]) (each as FiberInternals)._interruptedCause ??= cause
  return Exit.failCause(cause)
}

/** Stands in for Effect's transaction in a body, and refuses each use of a `TxRef` or its like (`effectTx.ts`). */
export const refusingTxRefs = refusingState(() => {
  const defect = new TxRefInTransaction()
  const fiber = Fiber.getCurrent()
  const attempt = fiber && attemptAround(fiber)
  // An exception becomes a plain defect, which a cache would keep. The interruption replaces it by the refusal.
  if (fiber && attempt && refuseSharedWork(fiber, attempt, defect)) fiber.interruptUnsafe(fiber.id)
  throw defect
})

/**
 * Called when a fiber begins a transaction. If the first caller of a batch is in no transaction, the batch uses the store
 * on its own, also for callers that are in one. That shows only when the batch resumes such a caller.
 */
export const noteStoreUser = (fiber: AnyFiber): void => {
  if (state.blocked > 0 && !fiber.getRef(IsOutside)) state.storeUsers.add(fiber).add(fiber.cache)
}

/** A batch has a `cache` of its own, which the fibers that it forks inherit. */
const hasUsedStore = (fiber: AnyFiber): boolean =>
  state.storeUsers.has(fiber) || (state.storeUsers.has(fiber.cache) && sharedKindOf(fiber) === "batch")

/** Called when a fiber of a body starts another one. `isRoot` says that Effect names no parent for it. */
export const inheritWork = (fiber: AnyFiber, starter: AnyFiber, attempt: GuardedAttempt, isRoot: boolean): void => {
  const around = sharedWorkOf(starter, attempt)
  const work = isRoot && isLookupOfRcMap(fiber, starter) ? within(around, "resource", fiber) : around
  if (work !== undefined) assignWork(fiber, () => work)
}

/** Called when a fiber of a body blocks. */
export const noteBlocked = (): void => void state.blocked++

/**
 * Called when a blocked fiber of a body goes on. If it was resumed by a batch of requests that has used the store
 * outside the fiber's transaction, this refuses that transaction.
 */
export const noteResumed = (fiber: AnyFiber, attempt: GuardedAttempt): void => {
  state.blocked--
  const resumer = Fiber.getCurrent()
  if (resumer === undefined || isInterrupted(fiber)) return
  if (hasUsedStore(resumer) && waitsForRequest(fiber))
    attempt.refuse(new SharedWorkInTransaction(attempt.label, "batch"))
}
