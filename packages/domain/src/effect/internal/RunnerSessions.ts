/**
 * Opens a session for each runner of an Effect cluster in this process. A session is an entry in the store that ends
 * when the process does not renew it in time. While it exists, other processes know that the runner is alive. Its lease
 * is the `shardLockExpiration` of the cluster.
 */
import * as ShardingConfig from "effect/cluster/ShardingConfig"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Scope from "effect/Scope"
import * as Semaphore from "effect/Semaphore"
import type { StoreError } from "../../backend/StoreError.ts"
import * as sessionOps from "../../data/sessions/sessionOps.ts"
import * as Sessions from "../../data/sessions/Sessions.ts"
import { Store } from "../../stm/store/Store.ts"
import * as Operation from "../../stm/operations/Operation.ts"

/** Returns which of these sessions exist. The transaction conflicts if one of them ends before it commits. */
export const existingSessions = (sessions: Iterable<string>): Effect.Effect<ReadonlySet<string>, StoreError, Store> => {
  const ids = new Set(sessions)
  return Operation.make(Store, "cluster.sessions", (tx) => new Set([...ids].filter((id) => sessionOps.exists(tx, id))))
}

interface Runner {
  readonly session: Sessions.Session
  readonly scope: Scope.Closeable
}

export class RunnerSessions {
  private readonly scope: Scope.Scope
  /** By the address of the runner. Usually there is one. */
  private readonly runners = new Map<string, Runner>()
  private readonly opening = Semaphore.makeUnsafe(1)

  /** The sessions end with the scope. */
  constructor(scope: Scope.Scope) {
    this.scope = scope
  }

  /** Whether this process has, or had, a runner. */
  get hasRunners(): boolean {
    return this.runners.size > 0
  }

  /** The sessions that are not lost. */
  get currentSessions(): ReadonlyArray<string> {
    return Array.from(this.runners.keys(), (address) => this.sessionOf(address)).filter((id) => id !== undefined)
  }

  /** The session of a runner, unless it was lost. */
  sessionOf(address: string): string | undefined {
    const session = this.runners.get(address)?.session
    return session === undefined || session.isLost() ? undefined : session.id
  }

  /** Returns the session of a runner. Opens one if there is none, or if it was lost. */
  open(address: string): Effect.Effect<string, StoreError, Store> {
    return this.opening.withPermits(1)(
      Effect.gen({ self: this }, function* () {
        const id = this.sessionOf(address)
        if (id !== undefined && (yield* existingSessions([id])).has(id)) return id
        const before = this.runners.get(address)
        if (before !== undefined) yield* Scope.close(before.scope, Exit.void)
        // The caller is a part of the cluster, so it has the configuration.
        const config = yield* Effect.serviceOption(ShardingConfig.ShardingConfig)
        const { shardLockExpiration: lease } = Option.getOrElse(config, () => ShardingConfig.defaults)
        const scope = yield* Scope.fork(this.scope)
        const session = yield* Effect.onError(Scope.provide(Sessions.make({ lease }), scope), () =>
          Scope.close(scope, Exit.void)
        )
        this.runners.set(address, { session, scope })
        return session.id
      })
    )
  }
}
