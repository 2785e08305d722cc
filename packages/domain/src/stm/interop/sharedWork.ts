/**
 * Keeps *shared work* out of transactions: the lookup of a cache, the acquisition of a shared resource, and a batch of
 * requests. Effect runs these with the services of their first caller, and so in that caller's transaction. Other
 * callers would get values that were never committed, and their reads and writes would count for the wrong transaction.
 *
 * Running such work outside the transaction by default would be silently wrong, too: a body that writes what it
 * has read through a cache would lose updates. So the transaction is refused, and the user chooses.
 *
 * `supervisor.ts` follows the fibers that start in a body, because shared work may fork. For an operation in the body's
 * own fiber, the whole check is one comparison.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { sharedByCopies } from "../../backend/copies.ts"
import { type SharedKind, SharedWorkInTransaction, TxRefInTransaction } from "./defects.ts"
import { refusingState } from "./effectTx.ts"
import { isLookupOfRcMap, sharedKindOf, waitsForRequest } from "./fiberFrames.ts"
import { type AnyFiber, type FiberInternals, isInterrupted } from "./fibers.ts"
import { attemptAround, type GuardedAttempt } from "./GuardedAttempt.ts"

/** Whether an effect is meant to be outside the transactions of its callers, so that it may be shared work. */
export const IsOutside = Context.Reference<boolean>("@weft/domain/IsOutside", { defaultValue: () => false })

export interface SharedWork {
  readonly kind: SharedKind
  /**
   * The fibers that may store the result for later callers. There are several if one cache's lookup asks another cache.
   */
  readonly keepers: ReadonlyArray<AnyFiber>
}

const state = sharedByCopies("sharedWork", () => ({
  /** The shared work of fibers whose own stack does not show it. */
  workOf: new WeakMap<AnyFiber, () => SharedWork | undefined>(),
  /** Number of fibers that are blocked in a body. While there is none, no user of a store is noted. */
  blocked: 0,
  /** The number of each fiber's latest wait in a body. */
  waits: new WeakMap<AnyFiber, number>(),
  lastWait: 0,
  /**
   * The fibers that have begun a transaction while a body was blocked, with the `lastWait` of that time. Also has the
   * `cache` of each: an object of Effect's fibers, by which `hasUsedStore` recognizes the batch that a fiber belongs to.
   */
  storeUsers: new WeakMap<object, number>()
}))

const nestedWork = (enclosingWork: SharedWork | undefined, kind: SharedKind, fiber: AnyFiber): SharedWork => ({
  kind,
  keepers: [fiber, ...(enclosingWork?.keepers ?? [])]
})

/**
 * Returns the shared work that a fiber is doing within a transaction, if any. Shared work may begin a transaction of
 * its own, and the fiber that has begun it may use it.
 */
export const sharedWorkOf = (fiber: AnyFiber, { transaction }: GuardedAttempt): SharedWork | undefined => {
  if (fiber === transaction.fiber) return undefined
  const kind = sharedKindOf(fiber)
  const enclosingWork = state.workOf.get(fiber)?.()
  return kind === undefined ? enclosingWork : nestedWork(enclosingWork, kind, fiber)
}

/** Says which shared work a fiber belongs to, whichever fiber has started it. */
export const assignWork = (fiber: AnyFiber, work: () => SharedWork | undefined): void =>
  void state.workOf.set(fiber, work)

/** Returns a failure if a fiber must not use an attempt. `ownDefect` replaces the usual defect. */
export const refuseSharedWork = (
  fiber: AnyFiber,
  attempt: GuardedAttempt,
  ownDefect?: Error
): Exit.Exit<never> | undefined => {
  const work = sharedWorkOf(fiber, attempt)
  if (work === undefined) return undefined
  const defect = ownDefect ?? new SharedWorkInTransaction(attempt.root.label, work.kind)
  attempt.refuse(defect)
  // The failure must not be cached for later callers. A cache keeps a plain defect, but drops an interruption, so the
  // cause has both. `PersistedCache` stores even that, unless its own fiber is interrupted. So each fiber that may keep
  // the result is marked as interrupted with this cause. Calling `interruptUnsafe` instead would hide the defect from
  // the other callers.
  const cause = Cause.combine(Cause.die(defect), Cause.interrupt(fiber.id))
  for (const each of [fiber, ...work.keepers]) (each as FiberInternals)._interruptedCause ??= cause
  return Exit.failCause(cause)
}

/** Stands in for Effect's transaction in a body, and refuses each use of a `TxRef` or its like (`effectTx.ts`). */
export const refusingTxRefs = refusingState(() => {
  const defect = new TxRefInTransaction()
  const fiber = Fiber.getCurrent()
  const attempt = fiber && attemptAround(fiber)
  // The exception below becomes a plain defect, which a cache would keep. So in shared work, the fiber is also
  // interrupted. It then ends with the cause that `refuseSharedWork` has set.
  if (fiber && attempt && refuseSharedWork(fiber, attempt, defect)) fiber.interruptUnsafe(fiber.id)
  throw defect
})

/**
 * Called when a fiber begins a transaction, to detect one more wrong case. If the first caller of a batch is in no
 * transaction, the batch uses the store on its own, even for other callers that are in one. That can be seen only when
 * the batch resumes such a caller. So this remembers the fiber, and `noteResumed` looks it up.
 */
export const noteStoreUser = (fiber: AnyFiber): void => {
  if (state.blocked > 0 && !fiber.getRef(IsOutside))
    state.storeUsers.set(fiber, state.lastWait).set(fiber.cache, state.lastWait)
}

/**
 * Whether a fiber, or the batch that it runs, has used the store since a wait began. The fibers that a batch forks
 * inherit its `cache` object.
 */
const hasUsedStore = (fiber: AnyFiber, wait: number): boolean => {
  const isUser = (user: object): boolean => (state.storeUsers.get(user) ?? 0) >= wait
  return isUser(fiber) || (isUser(fiber.cache) && sharedKindOf(fiber) === "batch")
}

/** Called when a fiber of a body starts another one. `isRoot` says that Effect names no parent for it. */
export const inheritWork = (fiber: AnyFiber, starter: AnyFiber, attempt: GuardedAttempt, isRoot: boolean): void => {
  const enclosingWork = sharedWorkOf(starter, attempt)
  const work = isRoot && isLookupOfRcMap(fiber, starter) ? nestedWork(enclosingWork, "resource", fiber) : enclosingWork
  if (work !== undefined) assignWork(fiber, () => work)
}

/** Called when a fiber of a body blocks. */
export const noteBlocked = (fiber: AnyFiber): void => {
  state.blocked++
  state.waits.set(fiber, ++state.lastWait)
}

/**
 * Called when a blocked fiber of a body continues. If it was resumed by a batch of requests that has used the store
 * outside the fiber's transaction, this refuses that transaction.
 */
export const noteResumed = (fiber: AnyFiber, attempt: GuardedAttempt): void => {
  state.blocked--
  const resumer = Fiber.getCurrent()
  if (resumer === undefined || isInterrupted(fiber)) return
  if (hasUsedStore(resumer, state.waits.get(fiber)!) && waitsForRequest(fiber))
    attempt.refuse(new SharedWorkInTransaction(attempt.label, "batch"))
}
