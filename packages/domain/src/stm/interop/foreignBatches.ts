/**
 * Keeps the batch of a plain `RequestResolver` from writing for a transaction. If the batch's first caller is in no
 * transaction, the batch commits by itself, also what it writes for a later caller that is in one. `sharedWork.ts`
 * refuses that caller only when it resumes, which is too late for the write.
 *
 * Effect does not tell which batch has a request. So a batch's first write waits for the bodies that have joined a
 * batch of another fiber. Those of other batches resume meanwhile. One that stays blocked waits for this batch.
 */
import * as Effect from "effect/Effect"
import { sharedByCopies } from "../../backend/copies.ts"
import { SharedWorkInTransaction } from "./defects.ts"
import { sharedKindOf, waitsForRequest } from "./fiberFrames.ts"
import type { AnyFiber, FiberInternals } from "./fibers.ts"
import { attemptAround } from "./GuardedAttempt.ts"

/** How long a write waits for the batches of other resolvers. */
const maxWaitMillis = 2_000

const state = sharedByCopies("foreignBatches", () => ({
  /** The blocked fibers of bodies that may have joined a foreign batch, with what to call when each resumes. */
  blocked: new Map<AnyFiber, Array<() => void> | undefined>(),
  /** The fiber that is about to block in a batch which can't be foreign. */
  inOwnBatch: undefined as AnyFiber | undefined,
  /** The fibers whose writes need no wait. A batch that has begun gets no further requests. */
  cleared: new WeakSet<AnyFiber>()
}))

/** Called when a fiber of a body has begun a batch, or has made a request of a `Tx.resolver`. */
export const noteOwnBatch = (fiber: AnyFiber): void => void (state.inOwnBatch = fiber)

/** Called for a fiber that runs a part of a batch of `Tx.resolver`. */
export const clearBatch = (fiber: AnyFiber): void => void state.cleared.add(fiber)

export const addBlocked = (fiber: AnyFiber): void => {
  if (state.inOwnBatch !== fiber) state.blocked.set(fiber, undefined)
  state.inOwnBatch = undefined
}

export const removeBlocked = (fiber: AnyFiber): void => {
  const listeners = state.blocked.get(fiber)
  state.blocked.delete(fiber)
  listeners?.forEach((listener) => listener())
}

/** Returns the plain batch that a fiber runs, or that has forked it. Effect links no parent to the fibers of `Effect.all` or of a race. */
const batchOf = (fiber: AnyFiber | undefined): AnyFiber | undefined => {
  while (fiber !== undefined && !state.cleared.has(fiber)) {
    if (sharedKindOf(fiber) === "batch") return fiber
    fiber = (fiber as FiberInternals)._parent
  }
  return undefined
}

/** Returns what a transaction of this fiber must wait for before it writes, if anything. That wait dies to refuse it. */
export const waitBeforeWrite = (fiber: AnyFiber): Effect.Effect<void> | undefined => {
  const batch = state.blocked.size === 0 ? undefined : batchOf(fiber)
  return batch && waitForRequesters(batch)
}

const waitForRequesters = (batch: AnyFiber): Effect.Effect<void> =>
  Effect.callback((resume) => {
    const requesters = new Set([...state.blocked.keys()].filter(waitsForRequest))
    const refuse = () =>
      resume(Effect.die(new SharedWorkInTransaction(attemptAround([...requesters][0]!)?.label, "batch")))
    // A real timer, because a `TestClock` would never end the wait.
    const timer = setTimeout(refuse, maxWaitMillis)
    const check = () => {
      if (requesters.size > 0) return
      clearTimeout(timer)
      clearBatch(batch)
      resume(Effect.yieldNow)
    }
    for (const requester of requesters) {
      const onResume = () => {
        requesters.delete(requester)
        check()
      }
      state.blocked.set(requester, [...(state.blocked.get(requester) ?? []), onResume])
    }
    check()
    return Effect.sync(() => clearTimeout(timer))
  })
