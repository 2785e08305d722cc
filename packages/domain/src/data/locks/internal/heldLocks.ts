/**
 * Finds the locks that the caller already holds, so that a request that would wait for itself fails instead. The caller
 * holds a lock inside its `withLock` or `guard`, and if its fiber has taken it by `scoped` in the current scope.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Scope from "effect/Scope"
import { Holding } from "../LockTree.ts"
import { sharedByCopies } from "../../../backend/copies.ts"

/**
 * Makes a wait interruptible again, if the caller was interruptible. It changes nothing in a finalizer or in
 * `Effect.uninterruptible`. If waits were always interruptible, a finalizer that runs because of an interruption could
 * not take a lock.
 */
export type Restore = <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.Effect<A, E, R>

/** The fiber that asks for a lock. Its context has the locks that it has inherited. */
export interface Caller {
  readonly id: number
  readonly context: Context.Context<never>
}

/** The locks of each scope, with the fiber that took them. Other fibers of the scope may wait for them. */
const locksByScope = sharedByCopies("locksByScope", () => new WeakMap<Scope.Scope, Map<object, number>>())

export const heldLocksOf = ({ context, id }: Caller): ReadonlyArray<object> => {
  const guarded = Context.get(context, Holding)
  const scope = Context.getOrUndefined(context, Scope.Scope)
  const scoped = scope === undefined ? undefined : locksByScope.get(scope)
  if (scoped === undefined) return guarded
  const own = [...scoped].flatMap(([held, fiber]) => (fiber === id && !guarded.includes(held) ? [held] : []))
  return [...guarded, ...own]
}

/** A lock of `LocalLock` fences nothing. */
type Held = object & { readonly fenceScope?: () => Effect.Effect<void, never, Scope.Scope> }

/** Takes a lock and holds it until the scope closes. */
export const holdInScope = <H extends Held, E, R, R2>(
  take: (restore: Restore) => Effect.Effect<H, E, R>,
  release: (held: H) => Effect.Effect<void, never, R2>
): Effect.Effect<H, E, R | R2 | Scope.Scope> =>
  Effect.withFiber(({ context, id }) => {
    const scope = Context.getUnsafe(context, Scope.Scope)
    let scoped = locksByScope.get(scope)
    if (scoped === undefined) locksByScope.set(scope, (scoped = new Map()))
    const all = scoped
    return Effect.uninterruptibleMask((restore) =>
      Effect.acquireRelease(
        Effect.map(take(restore), (held) => {
          all.set(held, id)
          return held
        }),
        (held) => {
          all.delete(held)
          return release(held)
        }
      ).pipe(Effect.tap((held) => held.fenceScope?.() ?? Effect.void))
    )
  })
