/**
 * Finds the locks under which a fiber runs although they are not in its context. These are its *ambient* fences:
 *
 * - `scoped` can't change the context of its caller. The lock fences the fiber that has taken it, and all work that this
 *   fiber starts afterwards, until the scope closes. It stops earlier once a `guard` has reported its loss, so that the
 *   program can react. If the fiber has ended, as the side of a race does, the lock fences the fibers of its scope.
 * - Async code under `withLock` or `guard` may call `runPromise`, which starts with another context. The lock fences
 *   such calls until the work has ended. Effect can't stop a promise, so interrupted work has ended only when the
 *   promises that it was awaiting have settled. Work that is interrupted by the loss of the lock stays fenced for good.
 *
 * Both follow the work by Node's async context (`interop/asyncContext.ts`). Clients of a server use this too, so it
 * imports nothing of the engine.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Scope from "effect/Scope"
import { sharedByCopies } from "../../backend/copies.ts"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { endRegion, inherited, inheritedLocks, type Region, setInherited, withRegion } from "../interop/asyncContext.ts"
import { type Fence, Fences, fencesIn } from "./LockFences.ts"

type AnyFiber = Fiber.Fiber<unknown, unknown>

/** One use of a lock: a scope that holds it, or a run of its guard. */
export interface AmbientFence extends Region {
  readonly kind: "lock"
  readonly fence: Fence
  /** Orders all ambient fences by the time at which they began to apply. */
  number: number
}

/** A lock that a scope holds, and the fiber that took it. */
interface ScopedFence {
  readonly ambient: AmbientFence
  readonly taker: AnyFiber
}

const state = /* @__PURE__ */ sharedByCopies("ambientFences", () => ({
  lastNumber: 0,
  /** The locks that each scope holds, the oldest first. */
  byScope: new WeakMap<Scope.Scope, Array<ScopedFence>>(),
  /** The number of these locks. While there is none, no transaction looks for its scope. */
  scopedCount: 0
}))

/** The ambient fences up to this number don't apply to the current fiber. */
const LastIgnored = Context.Reference<number>("@weft/domain/LastIgnoredFence", { defaultValue: () => 0 })

const none: ReadonlyArray<Fence> = []

const mayHaveAny = (): boolean => state.scopedCount > 0 || inherited().length > 0

export const makeAmbient = (fence: Fence): AmbientFence => ({
  kind: "lock",
  fence,
  number: ++state.lastNumber,
  isOver: false
})

/**
 * Yields `work` under a fence, for a race. A race starts each side as soon as its iterator has yielded it, so only the
 * fiber of `work` inherits the fence.
 */
export function* startedUnder<A>(ambient: AmbientFence, work: A): Iterable<A> {
  const before = inherited()
  setInherited(withRegion(ambient))
  try {
    yield work
  } finally {
    setInherited(before)
  }
}

/**
 * Ends the fence of work that has ended with `exit`. A timer or a socket that the work was the first to use has inherited
 * the fence, and serves other callers too. So only a lost lock may leave the fence in place.
 */
export const endFence = (ambient: AmbientFence, exit: Exit.Exit<unknown, unknown>): void => {
  if (!Exit.hasInterrupts(exit)) return endRegion(ambient)
  ambient.onSettled = () => {
    if (!ambient.fence.wasLost()) endRegion(ambient)
  }
  if (!ambient.promises?.size) ambient.onSettled()
}

/** Fences the current fiber until its scope closes. Call this in an uninterruptible region. */
export const fenceUntilClosed = (ambient: AmbientFence): Effect.Effect<void, never, Scope.Scope> =>
  // Without the yield, the code that has started this fiber would be fenced, too.
  Effect.andThen(
    Effect.yieldNow,
    Effect.withFiber((fiber) => {
      const scope = Context.getUnsafe(fiber.context, Scope.Scope)
      const locks = state.byScope.get(scope) ?? []
      state.byScope.set(scope, locks)
      ambient.number = ++state.lastNumber
      locks.push({ ambient, taker: fiber })
      state.scopedCount++
      setInherited(withRegion(ambient))
      const end = () => {
        endRegion(ambient)
        while (locks.at(-1)?.ambient.isOver === true) locks.pop()
        state.scopedCount--
      }
      return Scope.addFinalizer(scope, Effect.sync(end))
    })
  )

// The cast is right, because each region of a lock is an ambient fence.
const inheritedFences = inheritedLocks as () => Iterable<AmbientFence>

/**
 * Yields the ambient fences that apply to a fiber, some of them twice. It stops at the first one that is ignored, so the
 * request for a lock costs the same however many its caller holds.
 */
function* applyingTo(fiber: AnyFiber): Generator<Fence> {
  const lastIgnored = fiber.getRef(LastIgnored)
  const scope = Context.getOrUndefined(fiber.context, Scope.Scope)
  const scoped = (scope && state.byScope.get(scope)) ?? []
  for (const { fence, number } of inheritedFences()) {
    if (number <= lastIgnored) break
    yield fence
  }
  for (let i = scoped.length - 1; i >= 0 && scoped[i]!.ambient.number > lastIgnored; i--) {
    const { ambient, taker } = scoped[i]!
    if (!ambient.isOver && (taker === fiber || taker.pollUnsafe())) yield ambient.fence
  }
}

const isHeld = (fence: Fence): boolean => !fence.isReleased() && !fence.wasLost()

/** Returns the ambient fences of the running fiber, except for the locks that are in its context. */
export const ambientFencesOf = (fiber: AnyFiber): ReadonlyArray<Fence> => (mayHaveAny() ? findAmbient(fiber) : none)

const findAmbient = (fiber: AnyFiber): ReadonlyArray<Fence> => {
  if (fiber.getRef(LastIgnored) === state.lastNumber) return none
  const explicit = fencesIn(fiber.context)
  const found = [...new Set(applyingTo(fiber))].filter((fence) => !explicit.includes(fence)).reverse()
  const all = [...explicit, ...found]
  // A program that has lost a lock may take it again.
  const isReplaced = ({ location, subject }: Fence) =>
    all.some((other) => isHeld(other) && other.location === location && other.subject === subject)
  return found.filter((fence) => isHeld(fence) || !isReplaced(fence))
}

/** Whether the running fiber is under any lock. Its transactions must then be its own, and take the general path. */
export const isUnderLock = (fiber: AnyFiber): boolean =>
  fencesIn(fiber.context).length > 0 || (mayHaveAny() && applyingTo(fiber).next().done !== true)

/** Whether a fence still applies to the running fiber. Its work may have ended normally since a write began. */
export const isStillUnder = (fiber: AnyFiber, fence: Fence): boolean =>
  fencesIn(fiber.context).includes(fence) || ambientFencesOf(fiber).includes(fence)

/**
 * For work that consists of many independent parts. Ends the fence that a lock's `guard` has begun, and begins one for
 * the next part. So the interruption of one part does not fence what the earlier ones have left running.
 */
export const fenceNextPart = (fence: Fence): AmbientFence => {
  for (const region of inheritedFences()) if (region.fence === fence) endRegion(region)
  const ambient = makeAmbient(fence)
  setInherited(withRegion(ambient))
  return ambient
}

/** Returns a context in which the locks of the running fiber don't apply. Locks that are taken in it do. */
export const withoutLocks = <R>(context: Context.Context<R>): Context.Context<R> =>
  fencesIn(context).length === 0 && !mayHaveAny()
    ? context
    : Context.add(Context.add(context, Fences, none), LastIgnored, state.lastNumber)

/** Fails a write under an ambient fence that is gone. No guard is around it that would report an interruption. */
export const refuseAfterLockLoss = (fence: Fence): Effect.Effect<never, StoreError> => {
  if (!fence.isReleased()) fence.markLost()
  return Effect.fail(
    invalidInput(
      `This write belongs to work under the ${fence.subject}, which ${fence.wasLost() ? "was lost" : "was released when that work was interrupted"}. Another process may hold it now, so nothing was written. Take the lock again. If the write needs no lock, wrap it in Lock.unfenced`
    )
  )
}
