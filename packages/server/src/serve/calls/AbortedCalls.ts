/**
 * Lets a busy server respond to a withdrawal without a commit.
 *
 * A client sends a call again if it gets no response, so a call may have several *copies*, at several servers. If the
 * caller of a function is interrupted, no copy may commit afterwards. So the client interrupts the copy on its
 * connection, and sends a *withdrawal*, which commits the failure `Withdrawn` under the call's id (`callId.ts`).
 *
 * Under overload most calls time out before they commit. If each cost a commit anyway, the server could no longer shed
 * load. At three times the capacity of a store, the calls of other clients would take six times as long. So a server
 * remembers the *aborted* calls: those that an interruption has ended while the server was busy. For example:
 *
 * 1. Call 7 waits in the queue of a busy server, and its caller times out.
 * 2. The client's interruption ends that copy. `watch` remembers call 7 for this connection.
 * 3. The withdrawal of call 7 arrives, and says that the client has sent no copy that may still run elsewhere. So it
 *    has nothing left to prevent. `withdrawOr` forgets the call, and responds with `Withdrawn` without a commit.
 *
 * The commit is always safe. So a call that is not remembered, for whatever reason, only costs that commit. A group
 * is never remembered, because its interruption does not show whether a commit of one of its subgroups may still land.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type { Headers } from "effect/http/Headers"
import type { ServerClient } from "effect/rpc/Rpc"
import { StoreError } from "@weft/domain/StoreError"
import { fromHeaders, withdrawsOnlyCopy } from "../../protocol/calls/callId.ts"
import { defaultMaxCalls } from "../../protocol/calls/callLimits.ts"
import { Withdrawn } from "../../protocol/protocolError.ts"
import { type Account, CurrentAccount } from "../limits/Memory.ts"

/** What a remembered call takes in memory. A client could fill that, so it counts in the connection's `Account`. */
const entryBytes = 200

/** Returns the same key for a call and its withdrawal. `undefined` if the call has no valid id. */
const keyOf = (headers: Headers): string | undefined => {
  const id = fromHeaders(headers, true)
  return id === undefined || StoreError.is(id) ? undefined : `${id.series}:${id.sequence}`
}

interface Copy {
  readonly client: ServerClient
  readonly headers: Headers
}

export class AbortedCalls {
  /** The keys of each connection's aborted calls whose withdrawal has not arrived. */
  private readonly connections = new WeakMap<ServerClient, Set<string>>()

  /**
   * Runs a copy of a call, and remembers it if both of these hold:
   *
   * - Nothing but an interruption has ended it. A copy whose commit may still land has `CommitUnknown` beside the
   *   interruption. A copy that succeeds or fails sends a response, so usually no withdrawal follows.
   * - The server is under load: the copy still waited for its turn, or began beside many others. Saving the commit
   *   assumes that the network duplicates no message, as a refusal with `Overloaded` does. An idle server can afford
   *   the commit, and so does not rely on that.
   */
  watch<A, E, R>(copy: Copy, call: Effect.Effect<A, E, R>, isUnderLoad: () => boolean): Effect.Effect<A, E, R> {
    return Effect.onExitPrimitive(call, (exit) => {
      const isAborted = Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause) && isUnderLoad()
      return isAborted ? Effect.map(CurrentAccount, (account) => this.remember(copy, account)) : undefined
    })
  }

  /** Responds to a withdrawal. `commit` stores it, which is needed unless the only copy of its call was aborted. */
  withdrawOr(withdrawal: Copy, commit: Effect.Effect<unknown, any, any>): Effect.Effect<unknown, any, any> {
    return Effect.flatMap(CurrentAccount, (account) => {
      const wasAborted = this.forget(withdrawal, account)
      // If an earlier copy got no response, it may still run at another server. Only the commit stops it there.
      const isOnlyCopy = withdrawsOnlyCopy(withdrawal.headers)
      return wasAborted && isOnlyCopy ? Effect.fail(new Withdrawn()) : commit
    })
  }

  private remember({ client, headers }: Copy, account: Account | undefined): void {
    const key = keyOf(headers)
    if (key === undefined) return
    const calls = this.connections.get(client) ?? new Set()
    const sizeBefore = calls.size
    // A client may never withdraw its calls. So at the limit, the server forgets them all.
    if (sizeBefore >= defaultMaxCalls) calls.clear()
    this.connections.set(client, calls.add(key))
    account?.add((calls.size - sizeBefore) * entryBytes)
  }

  /** Returns whether the call was remembered. */
  private forget({ client, headers }: Copy, account: Account | undefined): boolean {
    const key = keyOf(headers)
    const wasRemembered = key !== undefined && this.connections.get(client)?.delete(key) === true
    if (wasRemembered) account?.add(-entryBytes)
    return wasRemembered
  }
}
