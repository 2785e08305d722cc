/**
 * Keeps *shared work* out of transactions: the lookup of a cache, the acquisition of a shared resource, and a batch of
 * requests. Effect runs these with the services of their first caller, and so in that caller's transaction. Other callers
 * would get values that were never committed, and their reads and writes would count for the wrong transaction.
 *
 * Running such work outside the transaction by default would be wrong in silence, too: a body that writes what it has
 * read through a cache would lose updates. So the transaction is refused, and the user chooses.
 *
 * A supervisor follows the fibers that start in a body, because shared work may fork. An operation of the body's own
 * fiber pays one comparison.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Supervisor from "effect/Supervisor"
import { sharedByCopies } from "../backend/copies.ts"
import type { AttemptState } from "../transaction/engine/AttemptState.ts"
import type { Engine } from "../transaction/engine/Engine.ts"
import { type SharedKind, SharedWorkInTransaction, TxRefInTransaction } from "../transaction/run/defects.ts"
import { IsOutside } from "../transaction/run/outsideTransactions.ts"
import { Transaction, type TransactionHandle } from "../transaction/Transaction.ts"
import { refusingState } from "./effectTx.ts"
import { isLookupOfRcMap, sharedKindOf, waitsForRequest } from "./fiberFrames.ts"

type AnyFiber = Fiber.Fiber<unknown, unknown>

/** Fields of a fiber that Effect does not publish. */
interface Internals {
  supervisor?: Supervisor.Supervisor | undefined
  _interruptedCause?: Cause.Cause<never> | undefined
}

/** What this module needs of an `Attempt`. */
interface Attempt extends TransactionHandle, Pick<AttemptState, "active" | "stale"> {
  readonly engine: Engine
  readonly transaction: { readonly fiber: AnyFiber }
  readonly root: Attempt
  refusal: Error | undefined
}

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

// The cast is right: this service is always an `Attempt`.
const attemptAround = ({ context }: AnyFiber) => Context.getOrUndefined(context, Transaction) as Attempt | undefined

const within = (around: SharedWork | undefined, kind: SharedKind, fiber: AnyFiber): SharedWork => ({
  kind,
  keepers: [fiber, ...(around?.keepers ?? [])]
})

/** Returns the shared work between a fiber and its transaction. Shared work may begin a transaction of its own. */
export const sharedWorkOf = (fiber: AnyFiber, { transaction }: Attempt): SharedWork | undefined => {
  if (fiber === transaction.fiber) return undefined
  const kind = sharedKindOf(fiber)
  const around = state.workOf.get(fiber)?.()
  return kind === undefined ? around : within(around, kind, fiber)
}

/** Says which shared work a fiber belongs to, whichever fiber has started it. */
export const assignWork = (fiber: AnyFiber, work: () => SharedWork | undefined): void =>
  void state.workOf.set(fiber, work)

/** Ends the whole transaction with a defect, even if its body handles the failure. */
const refuse = ({ root }: Attempt, defect: Error): void => {
  if (root.active) {
    root.refusal ??= defect
    root.stale ??= { keys: [], ranges: [], local: true }
  }
}

/** Returns a failure if a fiber must not use an attempt. `given` replaces the usual defect. */
export const refuseSharedWork = (fiber: AnyFiber, attempt: Attempt, given?: Error): Exit.Exit<never> | undefined => {
  const work = sharedWorkOf(fiber, attempt)
  if (work === undefined) return undefined
  const defect = given ?? new SharedWorkInTransaction(attempt.root.label, work.kind)
  refuse(attempt, defect)
  // A cache would keep a plain defect for all later callers, but it drops an interruption. `PersistedCache` stores even
  // that, unless its fiber is interrupted itself. `interruptUnsafe` would hide the defect from the other callers.
  const cause = Cause.combine(Cause.die(defect), Cause.interrupt(fiber.id))
  for (const each of [fiber, ...work.keepers]) (each as Internals)._interruptedCause ??= cause
  return Exit.failCause(cause)
}

const refusingTxRefs = refusingState(() => {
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

const supervisor = sharedByCopies("supervisor", (): Supervisor.Supervisor => ({
  onStart(fiber, parent) {
    const attempt = attemptAround(fiber)
    const starter = parent ?? Fiber.getCurrent()
    if (attempt === undefined || starter === undefined) return
    if (parent === undefined && attemptAround(starter)?.transaction !== attempt.transaction) return
    const isLookup = parent === undefined && isLookupOfRcMap(fiber, starter)
    const around = sharedWorkOf(starter, attempt)
    const work = isLookup ? within(around, "resource", fiber) : around
    if (work !== undefined) assignWork(fiber, () => work)
  },
  onBlock(fiber) {
    if (attemptAround(fiber) !== undefined) state.blocked++
  },
  onUnblock(fiber) {
    const attempt = attemptAround(fiber)
    if (attempt === undefined) return
    state.blocked--
    const resumer = Fiber.getCurrent()
    if (resumer === undefined || (fiber as Internals)._interruptedCause !== undefined) return
    if (hasUsedStore(resumer) && waitsForRequest(fiber))
      refuse(attempt, new SharedWorkInTransaction(attempt.root.label, "batch"))
  },
  onEnd() {}
}))

const beside = (other: Supervisor.Supervisor | undefined): Supervisor.Supervisor =>
  other === undefined ? supervisor : Supervisor.combine(other, supervisor)

/**
 * Puts a fiber into an attempt. `context` is that of the transaction's caller.
 *
 * Effect gives a fiber its supervisor only at its start, so this sets the field. It stays set, because the supervisor
 * ignores a fiber that is in no transaction.
 */
export const enterAttempt = (fiber: AnyFiber, context: Context.Context<never>, attempt: Attempt): void => {
  const { engine } = attempt
  // A new supervisor makes Effect compute the fiber's `cache` again, so successive transactions of a caller share this
  // context. A `WeakMap` of all callers would cost more than it saves.
  if (engine.lastContexts?.ofCaller !== context) {
    const supervised = Context.add(context, Supervisor.Supervisor, beside(fiber.cache.supervisor))
    engine.lastContexts = { ofCaller: context, ofBody: Context.add(supervised, Effect.Transaction, refusingTxRefs) }
  }
  const internals = fiber as Internals
  if (internals.supervisor !== supervisor) internals.supervisor = beside(internals.supervisor)
  fiber.setContext(Context.add(engine.lastContexts.ofBody, Transaction, attempt))
}
