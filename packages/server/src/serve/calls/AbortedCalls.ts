/**
 * Saves the commit of a withdrawal (`protocol/calls/callId.ts`) under overload. Then most calls reach their caller's
 * timeout before they commit. If each cost a commit anyway, the server could no longer shed load. At three times the
 * capacity of a store, the calls of other clients would take six times as long.
 *
 * So a server remembers the *aborted* calls of functions: those that an interruption has ended in a busy lane. If the
 * client has lost no other copy of such a call, its withdrawal has nothing left to prevent. Like a refusal with
 * `Overloaded`, this assumes that the network duplicates no message. So a lane with few calls does not rely on it.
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

/** What a remembered call takes in memory. */
const entryBytes = 200

const keyOf = (headers: Headers): string | undefined => {
  const id = fromHeaders(headers, true)
  return id === undefined || StoreError.is(id) ? undefined : `${id.series}:${id.sequence}`
}

interface Copy {
  readonly client: ServerClient
  readonly headers: Headers
}

export class AbortedCalls {
  private readonly connections = new WeakMap<ServerClient, Set<string>>()

  /** Runs a call. If the outcome of its commit is unknown, its cause has `CommitUnknown` beside the interruption. */
  watch<A, E, R>(copy: Copy, call: Effect.Effect<A, E, R>, isUnderLoad: () => boolean): Effect.Effect<A, E, R> {
    return Effect.onExitPrimitive(call, (exit) =>
      Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause) && isUnderLoad()
        ? Effect.map(CurrentAccount, (account) => this.add(copy, account))
        : undefined
    )
  }

  /** A client may never withdraw its calls. So beyond a limit, this evicts them all, which only costs commits. */
  private add({ client, headers }: Copy, account: Account | undefined): void {
    const key = keyOf(headers)
    if (key === undefined) return
    const calls = this.connections.get(client) ?? new Set()
    const before = calls.size
    if (before >= defaultMaxCalls) calls.clear()
    this.connections.set(client, calls.add(key))
    account?.add((calls.size - before) * entryBytes)
  }

  /** Responds to a withdrawal immediately if the only copy of its call was aborted. Else runs `withdraw`. */
  withdrawOr({ client, headers }: Copy, withdraw: Effect.Effect<unknown, any, any>): Effect.Effect<unknown, any, any> {
    return Effect.flatMap(CurrentAccount, (account) => {
      if (this.connections.get(client)?.delete(keyOf(headers) ?? "") !== true) return withdraw
      account?.add(-entryBytes)
      return withdrawsOnlyCopy(headers) ? Effect.fail(new Withdrawn()) : withdraw
    })
  }
}
