/**
 * The types and errors of locks on paths, in one process or in a store. A lock protects a path and everything below it.
 * Locks are granted in the order of the requests.
 *
 * The cost of a lock depends on the number and depth of its paths, not on how much is below them or how many other
 * locks are held.
 */
import * as Context from "effect/Context"
import type * as Duration from "effect/Duration"
import type * as Effect from "effect/Effect"
import type * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { limitExceeded } from "../../backend/errors.ts"
import type { NoPromise } from "../../backend/input/promises.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { KeyError, type Part } from "../../core/keys/Key.ts"
import * as KeyCodec from "../../core/keys/KeyCodec.ts"
import { claimOf, type NodePath } from "../../core/locks/LockRules.ts"
import { pathSteps } from "../../core/locks/pathSteps.ts"
import { typeId } from "../../core/typeId.ts"

/** The lock is no longer held: its session ended, or it was released. Work that ran under it is interrupted. */
export class LockLost extends Schema.TaggedError<LockLost>()("LockLost", { message: Schema.String }) {}

/**
 * The request would have waited forever. `cycle` lists the owners, each waiting for the next. The request got no lock.
 */
export class Deadlock extends Schema.TaggedError<Deadlock>()("Deadlock", {
  message: Schema.String,
  /** The owners in the deadlock. Each waits for the next, and the last for the first. */
  cycle: Schema.Array(Schema.String)
}) {}

/**
 * The caller already holds a lock that conflicts with the request, so it would wait for itself. The request got no
 * lock.
 */
export class AlreadyHeld extends Schema.TaggedError<AlreadyHeld>()("AlreadyHeld", { message: Schema.String }) {}

/** The lock did not become free in time. The request got no lock. */
export class LockTimeout extends Schema.TaggedError<LockTimeout>()("LockTimeout", {
  message: Schema.String,
  /** The request's `timeout`. */
  timeoutMillis: Schema.Number,
  /**
   * Whether the request was waiting for other holders when its time ran out. Reports count that as an expected error.
   * If `false`, the store did not respond in time, which reports count as a fault.
   */
  wasWaiting: Schema.Boolean
}) {}

/** Any failure of a lock. Catch one reason with `Effect.catchReason("LockError", "Deadlock", ...)`. */
export class LockError extends Schema.TaggedError<LockError>()("LockError", {
  /** What happened, discriminated by `_tag`. */
  reason: Schema.Union([LockLost, Deadlock, AlreadyHeld, LockTimeout])
}) {
  /** Whether a value is of this class. Unlike `instanceof`, it also recognizes instances from a second copy of Weft. */
  static readonly is = typeId(this, "LockError")
  override get message(): string {
    return `${this.reason._tag}: ${this.reason.message}`
  }
}

/** A path of the default tree. `"/a/b"` and `["a", "b"]` are the same path; `"/"` and `[]` are the root. */
export type Path = string | ReadonlyArray<Part>

/**
 * A lock of any kind that is held until its scope closes.
 *
 * - Errors: `LockError` with the reason `LockLost`, and those of the work.
 */
export interface Hold<out R = never> {
  /**
   * Fencing token, greater than that of every lock that this one waited for. Pass it to resources outside of Weft and
   * check it there with a `FenceVerifier`: then a paused process that has lost its lock can't do harm. For
   * a different store, keep the greatest token there, and compare it in the transaction that writes.
   */
  readonly token: number
  /**
   * Runs work under the lock, as `withLock` does: losing the lock interrupts the work, and fails this call. Fails with
   * `LockLost` after the release.
   *
   * - Conflicts: a transaction in the lock's store can't commit once the lock is lost.
   * - Cost: 1 more read in each transaction of the work.
   */
  readonly guard: <A, E, R2>(self: Effect.Effect<A, E, R2> & NoPromise<A>) => Effect.Effect<A, E | LockError, R | R2>
}

/**
 * A lock on paths that is held until its scope closes.
 *
 * - Errors: `LockError` with the reason `LockLost` after the lock was lost or released, and `StoreError` as for
 *   `AnyLock`.
 */
export interface Held<in P = Path, out R = never> extends Hold<R> {
  /**
   * Extends the lock. Waits for conflicting locks that are already held, but goes ahead of requests that are still
   * waiting. If two holders upgrade the same path, the second fails with `Deadlock`.
   *
   * - Errors: `LockError` (`LockLost`, `Deadlock`, `AlreadyHeld`). `InvalidInput` for an invalid path.
   * - Conflicts: holders of locks that exclude the new claims.
   * - Cost: 2 commits.
   */
  readonly upgrade: (claims: Claims<P>) => Effect.Effect<void, LockError | StoreError, R>
  /**
   * Reduces the lock to these paths. They must be covered by what is held.
   *
   * - Errors: `LockError` (`LockLost`). `InvalidInput` if the claims exceed what is held.
   * - Conflicts: none. Requests that waited for the released paths continue.
   * - Cost: 1 commit.
   */
  readonly downgrade: (claims: Claims<P>) => Effect.Effect<void, LockError | StoreError, R>
}

/** Paths to lock, shared (`read`) or exclusive (`write`). All are locked atomically. They may overlap. */
export interface Claims<out P = Path> {
  /** Paths to lock in shared mode. */
  readonly read?: ReadonlyArray<P> | undefined
  /** Paths to lock in exclusive mode. */
  readonly write?: ReadonlyArray<P> | undefined
}

/** Options of a lock request. */
export interface RequestOptions {
  /**
   * How long to wait, measured from the call. Without it, the request waits until the lock is free. A store that does
   * not respond adds up to `commitGracePeriod`.
   */
  readonly timeout?: Duration.Input | undefined
  /** Name to show in `status` and in errors. Default: the fiber's number. */
  readonly owner?: string | undefined
}

/**
 * A lock of any kind. It can be used any number of times.
 *
 * Costs are those in a store. A lock of `LocalLock` needs no round trip.
 *
 * - Errors: `LockError`, with the reasons `LockLost`, `Deadlock`, `AlreadyHeld`, and `LockTimeout` if the request has a
 *   `timeout`. `StoreError`, with the reasons `Unavailable`, `Overloaded` and `Denied` if the store does not respond or
 *   refuses, and `InvalidInput` for a bad argument. `Overloaded` if more than `maxWaiters` requests wait.
 */
export interface AnyLock<out R = never> {
  /**
   * Waits for the lock, runs the work, then releases the lock even if the work fails or is interrupted. The work may
   * take further locks; a cycle of waits fails with `Deadlock`. Locks are not re-entrant: a request that conflicts with
   * a lock of its own caller fails with `AlreadyHeld`. Fibers that were forked under a lock count as the same caller.
   * Returns the result of the work.
   *
   * The lock fences the work, its fibers and its async code: once the lock is lost, they can't write to the lock's store,
   * through any `Store` or client. No commit in a different store can check the lock, so protect those with the `token`
   * of `scoped`.
   *
   * - Errors: `LockError` (`LockLost`, `Deadlock`, `AlreadyHeld`, `LockTimeout`). `Overloaded` beyond `maxWaiters`.
   * - Conflicts: waits for earlier requests that exclude this one, whether they hold or wait.
   * - Cost: for a free lock, 1 commit to take it and 1 to release it. Each transaction of the work has 1 more read.
   *   Waiting costs no polling. Over a network, the caller does not wait for the response to the release.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DMap, Lock, Store } from "@weft/domain"
   *
   * const reports = DMap.make("reports", { key: Schema.String, value: Schema.String })
   * const render = Effect.succeed("12 pages") // stands for slow work outside the store
   *
   * // One process at a time does this. If it loses the lock meanwhile, the store refuses its write.
   * const renew = Lock.write("/reports/2026").withLock(Effect.flatMap(render, (text) => reports.set("2026", text)))
   *
   * const program = Effect.gen(function* () {
   *   yield* renew
   *   console.log(yield* reports.values()) // => [ '12 pages' ]
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly withLock: <A, E, R2>(
    self: Effect.Effect<A, E, R2> & NoPromise<A>
  ) => Effect.Effect<A, E | LockError | StoreError, R | R2>
  /**
   * Runs the work if the lock is free now, else returns `None`, even if the caller itself holds it.
   *
   * If the holder has sent no heartbeat for a lease, it has probably died. The call then waits until that is certain:
   * for at most one more lease, or the request's `timeout`.
   *
   * - Errors: `LockError` (`LockLost`) if the lock is lost during the work.
   * - Conflicts: returns `None` instead of waiting for a live holder.
   * - Cost: as `withLock` for a free lock.
   */
  readonly withLockIfFree: <A, E, R2>(
    self: Effect.Effect<A, E, R2> & NoPromise<A>
  ) => Effect.Effect<Option.Option<A>, E | LockError | StoreError, R | R2>
  /**
   * Holds the lock until the scope closes. For `AlreadyHeld` and `Deadlock`, it counts as held by the fiber that took
   * it, while that fiber runs in this scope.
   *
   * The lock fences that fiber, and all work that it starts afterwards. After a loss, their writes to the lock's store
   * fail with `InvalidInput`, until the scope closes or `guard` has reported the loss. Only `guard` interrupts the work.
   *
   * - Errors: `LockError` (`LockLost`, `Deadlock`, `AlreadyHeld`, `LockTimeout`). `Overloaded` beyond `maxWaiters`.
   * - Conflicts: as `withLock`.
   * - Cost: as `withLock`. Outside of `guard`, only a transaction that writes has the extra read.
   */
  readonly scoped: Effect.Effect<Hold<R>, LockError | StoreError, R | Scope.Scope>
}

/**
 * A lock on paths.
 *
 * - Errors: those of `AnyLock`. `LimitExceeded` for a path beyond `maxPathBytes`.
 */
export interface Lock<in P = Path, out R = never> extends AnyLock<R> {
  /**
   * Holds the lock until the scope closes.
   *
   * - Errors: `LockError` (`LockLost`, `Deadlock`, `AlreadyHeld`, `LockTimeout`). `Overloaded` beyond `maxWaiters`.
   * - Conflicts: as `withLock`.
   * - Cost: a free lock on a path of depth d costs d ranges and d + 1 writes, and as many deletions to release it.
   */
  readonly scoped: Effect.Effect<Held<P, R>, LockError | StoreError, R | Scope.Scope>
}

/** A request that holds or waits for a lock at one node of the tree. */
export interface LockStatus {
  /** The path of the node, such as `["reports", "2026"]`. The root is `[]`. */
  readonly path: ReadonlyArray<Part>
  /**
   * `S` is a read lock on this path, and `X` a write lock. `IS` and `IX` mark an ancestor of such a path. `SIX` is both
   * `S` and `IX`.
   */
  readonly mode: "IS" | "IX" | "S" | "SIX" | "X"
  /** The request's `owner` option, or its default. */
  readonly owner: string
  /** Whether the request has been granted or is still queued. */
  readonly state: "holds" | "waits"
  /** Position in the queue. Smaller is earlier. Requests of one batch may have the same, and are listed in order. */
  readonly stamp: number
}

/**
 * A tree of locks, in a store or in one process.
 *
 * - Errors: `StoreError`, with the reasons `Unavailable`, `Overloaded` and `Denied` if the store does not respond or
 *   refuses, and `InvalidInput` for a bad argument.
 */
export interface Tree<in P = Path, out R = never> {
  /** In a store, trees with the same name share their locks. Local trees never do. */
  readonly name: string
  /**
   * Creates a shared lock on these paths and everything below them. It excludes write locks above, on and below them.
   */
  readonly read: (...paths: readonly [P, ...Array<P>]) => Lock<P, R>
  /**
   * Creates an exclusive lock on these paths and everything below them. It excludes all locks above, on and below them.
   */
  readonly write: (...paths: readonly [P, ...Array<P>]) => Lock<P, R>
  /** Creates a lock on several paths, shared or exclusive, which are all locked atomically. */
  readonly request: (claims: Claims<P>, options?: RequestOptions) => Lock<P, R>
  /**
   * Returns all holders and waiters, in path order.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: none with the locks, which it only reads.
   * - Cost: reads every request of the tree, in 2 round trips.
   */
  readonly status: Effect.Effect<ReadonlyArray<LockStatus>, StoreError, R>
}

/** Requests that the caller holds. Forked fibers inherit them. Needed to find deadlocks. */
export const Holding = Context.Reference<ReadonlyArray<object>>("@weft/domain/Lock/Holding", {
  defaultValue: () => []
})

/** Schema of a path. It must encode to a string, which is split at `/`, or to a tuple of key parts. */
export type PathSchema<P> = Schema.Codec<P, string | ReadonlyArray<Part>>

/**
 * Returns the parts of a path. `"/a/b"`, `"a/./b/"`, `"/a/c/../b"` and `["a", "b"]` are one path. Throws `KeyError` if
 * a string leaves the root, or if an array has the part `.` or `..`.
 */
const parts = (path: string | ReadonlyArray<Part>): ReadonlyArray<Part> => {
  const steps = typeof path === "string" ? pathSteps(path) : path
  if (!steps.includes(".") && !steps.includes("..")) return steps
  const why = typeof path === "string" ? `${JSON.stringify(path)} leaves the root` : `"." and ".." can't be names`
  throw new KeyError("BadPart", why)
}

/**
 * The maximum size of a path, in a store and in one process. A ticket's key contains the path, so this is a little
 * below the default of `keyBytes`.
 */
const maxPathBytes = 4000

/**
 * What a part counts in addition to its encoding. Each ancestor has a ticket with its own path, so the work for a path
 * grows with the square of its depth. This bounds the depth at 500, which keeps any path within a server's
 * `maxTicketBytes`.
 */
const bytesPerPart = 5

const pathTooLong = (steps: ReadonlyArray<Part>, actual: number): StoreError => {
  const start = JSON.stringify(`/${steps.join("/")}`.slice(0, 40))
  return limitExceeded(
    `The lock path that begins with ${start} is too long or too deep: it counts as at least ${actual} bytes (maxPathBytes is ${maxPathBytes}). Nothing was locked. Lock an ancestor, or a hash of the path`,
    { limit: "maxPathBytes", max: maxPathBytes, actual }
  )
}

/**
 * Returns the node keys from the root down to the path. Throws `KeyError` for an invalid part, and `LimitExceeded`
 * beyond `maxPathBytes`.
 */
export const chain = (path: string | ReadonlyArray<Part>): NodePath => {
  const steps = parts(path)
  const nodes = new Array<string>(steps.length + 1)
  let key = ""
  let bytes = 0
  nodes[0] = key
  for (let i = 0; i < steps.length; i++) {
    const part = KeyCodec.encodePart(steps[i]!)
    // The key of a ticket encodes its node a second time (`LockCells.ts`).
    bytes += KeyCodec.encodePart(part).length + bytesPerPart
    if (bytes > maxPathBytes) throw pathTooLong(steps.slice(0, i + 1), bytes)
    nodes[i + 1] = key += part
  }
  return nodes
}

/** Formats the status of a tree, with a line for each lock that was requested: `/reports/2026 write: billing holds`. */
export const render = (status: ReadonlyArray<LockStatus>): string =>
  status
    .filter(({ mode }) => claimOf(mode) !== undefined)
    .map(({ mode, owner, path, state }) => `/${path.map(String).join("/")} ${claimOf(mode)}: ${owner} ${state}`)
    .join("\n")
