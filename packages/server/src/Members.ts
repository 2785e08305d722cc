/**
 * Lets administrators list and remove the members of a served Raft cluster, and transfer its leadership. A new member
 * joins by itself when it starts (`join`).
 *
 * ```ts
 * const members = yield* Members.make.pipe(Effect.provide(RemoteStore.layerConnection({ url, token })))
 * yield* members.remove("b")
 * ```
 */
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import type * as RpcClient from "effect/rpc/RpcClient"
import { commitUnknown } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { connect } from "./client/calls/connection.ts"
import type { Cluster } from "./protocol/operators/AdminRpcs.ts"
import { checkMember, MemberRpcs } from "./protocol/operators/MemberRpcs.ts"

export type { Cluster }

/**
 * Changes the members of the cluster behind a server. Every call is idempotent.
 *
 * - Errors: `Unavailable` if the server does not respond within 20 seconds, or the cluster can't do it now. The change
 *   may still have taken effect, so list the members. `Denied` if the server refuses the caller.
 */
export interface Members {
  /**
   * Returns the members of the cluster, as the server sees them.
   *
   * - Errors: `Unavailable` if the server does not respond within 20 seconds. `Denied` if it refuses the caller.
   * - Cost: 1 call.
   */
  readonly list: Effect.Effect<Cluster, StoreError>
  /**
   * Removes a server permanently. Stop its process, and never use its name again.
   *
   * - Errors: `InvalidInput` if there is no such member.
   * - Cost: 2 calls, and a change of the cluster's membership.
   */
  readonly remove: (id: string) => Effect.Effect<void, StoreError>
  /**
   * Transfers leadership to that server, or by default to the most up-to-date one. Returns the new leader.
   *
   * - Errors: `InvalidInput` if there is no such member, or it can't lead.
   * - Cost: 1 call, and an election during which commits wait.
   */
  readonly transfer: (to?: string) => Effect.Effect<string | undefined, StoreError>
  /**
   * Tells the server to take a snapshot and compact its log. Does not wait for it to finish.
   *
   * - Errors: `Unavailable` if the server does not respond within 20 seconds. `Denied` if it refuses the caller.
   * - Cost: 1 call. The server then writes all its data.
   */
  readonly snapshot: Effect.Effect<void, StoreError>
}

/**
 * Creates a client for the members, over a connection such as `RemoteStore.layerConnection`.
 *
 * - Cost: sends nothing before the first call.
 */
export const make: Effect.Effect<Members, never, RpcClient.Protocol | Scope.Scope> = Effect.map(
  connect(MemberRpcs, { timeout: "20 seconds" }),
  ({ ask, client }) => {
    const call = <A, E>(copy: Effect.Effect<A, E>) => ask({ tag: "Members", unknown }, () => copy)
    const list = call(client("Members.list", undefined))
    return {
      list,
      // Checked before the call, because a removal that is retried after a lost response must not fail for the missing
      // member.
      remove: (id) => Effect.andThen(checkMember(list, id), call(client("Members.remove", { id }))),
      transfer: (to) => call(client("Members.transfer", to === undefined ? {} : { to })),
      snapshot: call(client("Members.snapshot", undefined))
    }
  }
)

const unknown = (loss: string) =>
  commitUnknown(`The server did not respond: ${loss}. The change may have taken effect. List the members to check`, {
    client: "",
    sequence: 0
  })
