/**
 * Lists the processes that have a session in a store, and the locks that they hold or wait for. The dashboard and the
 * command line show them.
 */
import type * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type { StoreError } from "../../backend/StoreError.ts"
import * as modeOps from "../../data/coordination/internal/modeOps.ts"
import type { Range } from "../../core/commits/Commit.ts"
import { type Key, type Part, prefixEnd } from "../../core/keys/Key.ts"
import { type Position, positionOf } from "../../core/locks/LockCells.ts"
import * as Cells from "../../core/sessions/SessionCells.ts"
import * as lockOps from "../../data/locks/internal/lockOps.ts"
import { checkAction } from "../../data/sessions/cleanup.ts"
import { Store } from "../../stm/store/Store.ts"
import * as Operation from "../../stm/operations/Operation.ts"

export interface Process {
  readonly session: string
  /** Its `Sessions.Owner`, if it has one. */
  readonly name: string | undefined
  readonly leaseMillis: number | undefined
}

/** Returns all sessions. Reads one cell for each. Every process makes the same read four times in each lease. */
export const sessions: Effect.Effect<ReadonlyArray<Process>, StoreError, Store> = Operation.make(
  Store,
  "inspect.sessions",
  (tx) =>
    tx.peek(Cells.rangeOf(Cells.prefixes.exists, undefined)).flatMap(({ key, value }) => {
      const session = Cells.trySidOf(key, Cells.prefixes.exists)
      const name = Cells.existsOf(value)?.name
      return session === undefined ? [] : [{ session, name, leaseMillis: Cells.leaseOf(value) }]
    })
)

/** Returns the number of the last heartbeat of each session. Reads one cell for each. */
export const heartbeats: Effect.Effect<ReadonlyMap<string, number>, StoreError, Store> = Operation.make(
  Store,
  "inspect.heartbeats",
  (tx) =>
    new Map(
      tx.peek(Cells.rangeOf(Cells.prefixes.heartbeat, undefined)).flatMap(({ key, value }) => {
        const session = Cells.trySidOf(key, Cells.prefixes.heartbeat)
        return session === undefined ? [] : [[session, Cells.heartbeatOf(value)] as const]
      })
    )
)

/** Returns the first `limit` things that a session must release when it ends. */
export const holdingsOf = (
  session: string,
  limit: number
): Effect.Effect<ReadonlyArray<Cells.CleanupAction>, StoreError, Store> =>
  Operation.make(Store, "inspect.holdings", (tx) => {
    const start = Cells.cleanupPrefix(session)
    return tx.peek({ start, end: prefixEnd(start), limit }).flatMap(({ value }) => checkAction(value)?.action ?? [])
  })

/** How many cleanup actions of each session `holders` reads at first, beside one for each key. */
const extraActions = 32

/**
 * Returns the sessions that hold the items or tuples in flight with these keys. Only cleanup actions say that. The first
 * items in flight usually have the first actions of their sessions. Otherwise this reads all actions.
 */
export const holders = (
  keys: ReadonlyArray<Key>
): Effect.Effect<ReadonlyArray<{ readonly key: Key; readonly session: string }>, StoreError, Store> =>
  Operation.make(Store, "inspect.holders", (tx) => {
    const wanted = new Set(keys)
    const holdersIn = (range: Range) =>
      tx.peek(range).flatMap(({ key, value }) => {
        // There may be 100,000 actions, so only those that name a wanted key are validated.
        const held = Result.getOrUndefined(Result.try(() => (Cells.cleanupOf(value) as Cells.RequeueItem).inFlight))
        if (held === undefined || !wanted.has(held) || checkAction(value) === undefined) return []
        const session = Cells.trySidOf(key, Cells.prefixes.cleanup)
        return session === undefined ? [] : [{ key: held, session }]
      })
    const firstActions = tx.peek(Cells.rangeOf(Cells.prefixes.exists, undefined)).flatMap(({ key }) => {
      const session = Cells.trySidOf(key, Cells.prefixes.exists)
      if (session === undefined) return []
      const start = Cells.cleanupPrefix(session)
      return [{ start, end: prefixEnd(start), limit: wanted.size + extraActions }]
    })
    tx.prefetch([], firstActions)
    const found = firstActions.flatMap(holdersIn)
    return found.length < wanted.size ? holdersIn(Cells.rangeOf(Cells.prefixes.cleanup, undefined)) : found
  })

export { comparePositions } from "../../core/locks/LockCells.ts"

export interface LockRequest extends Position {
  /**
   * Whether `tree` names a tree of locks. Otherwise `tree` is the text `semaphore` or `lock with modes`, and `path` has
   * the name of that semaphore or lock.
   */
  readonly isTree: boolean
  readonly tree: string
  readonly path: ReadonlyArray<Part>
  readonly mode: string
  readonly owner: string
  readonly session: string
  readonly state: "holds" | "waits"
  /** When it was made, by the clock of its process. */
  readonly since: number | undefined
}

/** Returns the requests of all trees of locks, then those for semaphores and locks with modes. Reads each of them. */
export const lockRequests: Effect.Effect<ReadonlyArray<LockRequest>, StoreError, Store> = Operation.make(
  Store,
  "inspect.locks",
  (tx) => [
    ...lockOps.listAll(tx).map((request) => ({ ...request, isTree: true })),
    ...modeOps.listAll(tx).map(({ granted, kind, mode, name, owner, sid, since, stamp, weight }): LockRequest => ({
      isTree: false,
      tree: kind,
      path: [name],
      mode: weight === 1 ? mode : `${weight} × ${mode}`,
      owner,
      session: sid,
      state: granted ? "holds" : "waits",
      ...positionOf(stamp),
      since
    }))
  ]
)
