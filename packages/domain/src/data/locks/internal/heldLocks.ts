/**
 * Finds the locks that the caller already holds, so that a request that would wait for itself fails instead. The caller
 * holds a lock inside its `withLock` or `guard`, and if its fiber has taken it by `scoped` in the current scope.
 *
 * A scope may hold thousands of locks, and a request for a free lock must not walk through them. So they are indexed by
 * *tags*: a tree lock has one for each node and mode, and any other lock has the name of its queue.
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

/** A lock of `LocalLock` has none of these members. */
type Held = object & {
  readonly fenceScope?: () => Effect.Effect<void, never, Scope.Scope>
  readonly session?: object
  /** Returns the strings by which `heldLocksWith` finds the lock. */
  readonly tags?: () => ReadonlyArray<string>
  /** Set by the scope that holds the lock. The lock must call it when its tags have changed. */
  onNewTags?: (() => void) | undefined
}

/** The number of held locks that a request may walk through, or list although it need not wait. */
export const maxListedLocks = 16

/** The locks that one fiber has taken in one scope. Other fibers of the scope may wait for them. */
class ScopedLocks {
  /** The locks, each with the tags under which it is in `byTag`. */
  readonly all = new Map<Held, ReadonlyArray<string>>()
  /** One lock of each session. */
  readonly bySession = new Map<object | undefined, Held>()
  /** Made at the first search among many locks. */
  private byTag: Map<string, Set<Held>> | undefined = undefined

  add(held: Held): void {
    this.all.set(held, noTags)
    this.bySession.set(held.session, held)
    if (this.byTag !== undefined) this.index(held, this.byTag)
  }

  delete(held: Held): void {
    for (const tag of this.all.get(held) ?? noTags) this.byTag!.get(tag)!.delete(held)
    this.all.delete(held)
  }

  /** Yields the locks that have one of the tags, and perhaps others. */
  *candidates(tags: () => ReadonlyArray<string>): Generator<Held> {
    if (this.all.size <= maxListedLocks) return yield* this.all.keys()
    if (this.byTag === undefined) {
      this.byTag = new Map()
      for (const held of this.all.keys()) this.index(held, this.byTag)
    }
    for (const tag of tags()) yield* this.byTag.get(tag) ?? []
  }

  private index(held: Held, byTag: Map<string, Set<Held>>): void {
    if (held.tags === undefined) return
    const tags = held.tags()
    this.all.set(held, tags)
    for (const tag of tags) byTag.set(tag, (byTag.get(tag) ?? new Set<Held>()).add(held))
    held.onNewTags = () => {
      if (!this.all.has(held)) return
      this.delete(held)
      this.add(held)
    }
  }
}

const noTags: ReadonlyArray<string> = []

/** The locks of each scope, by the id of the fiber that took them. */
const locksByScope = sharedByCopies("locksByScope", () => new WeakMap<Scope.Scope, Map<number, ScopedLocks>>())

const scopedLocksOf = ({ context, id }: Caller): ScopedLocks | undefined => {
  const scope = Context.getOrUndefined(context, Scope.Scope)
  return scope && locksByScope.get(scope)?.get(id)
}

/** Returns all locks of the caller. They may be many, so this is only for a request that must wait. */
export const heldLocksOf = (caller: Caller): ReadonlyArray<object> => {
  const guarded = Context.get(caller.context, Holding)
  const scoped = scopedLocksOf(caller)
  return scoped === undefined ? guarded : [...new Set([...guarded, ...scoped.all.keys()])]
}

/** Whether the caller's scope holds more than `maxListedLocks` for it. */
export const holdsMany = (caller: Caller): boolean => (scopedLocksOf(caller)?.all.size ?? 0) > maxListedLocks

/** Returns up to `max` locks of the caller that pass `test`. It need not try those that have none of the `tags`. */
export const heldLocksWith = <H extends object>(
  caller: Caller,
  tags: () => ReadonlyArray<string>,
  test: (held: object) => held is H,
  max: number
): ReadonlyArray<H> => {
  const guarded = Context.get(caller.context, Holding).filter(test)
  const scoped = scopedLocksOf(caller)
  if (scoped === undefined) return guarded
  const found = new Set(guarded)
  for (const held of scoped.candidates(tags)) {
    if (found.size >= max) break
    if (test(held)) found.add(held)
  }
  return [...found]
}

/** Returns at least one lock for each session in which the caller holds any. */
export const sampleOfHeldLocks = (caller: Caller): ReadonlyArray<object> => {
  const guarded = Context.get(caller.context, Holding)
  const scoped = scopedLocksOf(caller)
  return scoped === undefined ? guarded : [...guarded, ...scoped.bySession.values()]
}

/** Takes a lock and holds it until the scope closes. */
export const holdInScope = <H extends Held, E, R, R2>(
  take: (restore: Restore) => Effect.Effect<H, E, R>,
  release: (held: H) => Effect.Effect<void, never, R2>
): Effect.Effect<H, E, R | R2 | Scope.Scope> =>
  Effect.withFiber(({ context, id }) => {
    const scope = Context.getUnsafe(context, Scope.Scope)
    const byFiber = locksByScope.get(scope) ?? new Map<number, ScopedLocks>()
    locksByScope.set(scope, byFiber)
    return Effect.uninterruptibleMask((restore) =>
      Effect.acquireRelease(
        Effect.map(take(restore), (held) => {
          if (!byFiber.has(id)) byFiber.set(id, new ScopedLocks())
          byFiber.get(id)!.add(held)
          return held
        }),
        (held) => {
          const own = byFiber.get(id)!
          own.delete(held)
          if (own.all.size === 0) byFiber.delete(id)
          return release(held)
        }
      ).pipe(Effect.tap((held) => held.fenceScope?.() ?? Effect.void))
    )
  })
