/**
 * Locks on paths: `Lock.write("/reports").withLock(work)` locks `/reports` and everything below it, across all
 * processes that use the store. `LocalLock.make` makes the same locks within one process.
 *
 * This is multi-granularity locking (Gray, Lorie, Putzolu, Traiger 1976, "Granularity of Locks and Degrees of
 * Consistency in a Shared Data Base").
 */
import type * as Effect from "effect/Effect"
import { outsideLocks } from "../../stm/run/eventually.ts"
import type { Store } from "../../stm/store/Store.ts"
import type { Claims, Lock, Path, RequestOptions, Tree } from "./LockTree.ts"
import * as StoreLock from "./StoreLock.ts"

export type {
  AnyLock,
  Claims,
  Held,
  Hold,
  Lock,
  LockStatus,
  Path,
  PathSchema,
  RequestOptions,
  Tree
} from "./LockTree.ts"
export { AlreadyHeld, Deadlock, LockError, LockLost, LockTimeout, render } from "./LockTree.ts"
export { make, names, type Options } from "./StoreLock.ts"

/** The default tree, which `read` and `write` use. */
const tree: Tree<Path, Store> = StoreLock.make("default")

/** Creates a shared lock on paths of the default tree. */
export const read = (...paths: readonly [Path, ...Array<Path>]): Lock<Path, Store> => tree.read(...paths)

/**
 * Creates an exclusive lock on paths of the default tree.
 *
 * @example
 * ```ts run
 * import { Deferred, Effect, Option } from "effect"
 * import { Lock, Store } from "@weft/domain"
 *
 * const canRead = (path: string) => Effect.map(Lock.read(path).withLockIfFree(Effect.void), Option.isSome)
 *
 * const program = Effect.gen(function* () {
 *   const hasBegun = yield* Deferred.make<void>()
 *   const longWork = Effect.andThen(Deferred.succeed(hasBegun, undefined), Effect.never)
 *   yield* Effect.forkChild(Lock.write("/reports").withLock(longWork)) // in any process
 *   yield* Deferred.await(hasBegun)
 *   // The lock covers its path and everything below it.
 *   console.log(yield* canRead("/reports/2026"), yield* canRead("/invoices")) // => false true
 * })
 *
 * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
 * ```
 */
export const write = (...paths: readonly [Path, ...Array<Path>]): Lock<Path, Store> => tree.write(...paths)

/** Creates a lock on several paths of the default tree, shared or exclusive, which are all locked atomically. */
export const request = (claims: Claims<Path>, options?: RequestOptions): Lock<Path, Store> =>
  tree.request(claims, options)

/**
 * Runs an effect that the caller's locks don't fence, so it can write after they are lost or released. Use it to record
 * a failure, or for background work that starts under a lock and outlives it. Locks that it takes itself do fence it.
 *
 * - Errors: those of the effect.
 * - Conflicts: those of the effect.
 * - Cost: none.
 */
export const unfenced: <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.Effect<A, E, R> = outsideLocks
