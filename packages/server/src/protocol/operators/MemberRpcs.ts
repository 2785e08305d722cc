/** The RPCs that list and change the members of a served Raft cluster, and the check that both sides make. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Rpc from "effect/rpc/Rpc"
import * as RpcGroup from "effect/rpc/RpcGroup"
import { storeError } from "@weft/domain/internal/errors"
import * as StoreError from "@weft/domain/StoreError"
import { Cluster } from "./AdminRpcs.ts"

export class MemberRpcs extends RpcGroup.make(
  Rpc.make("Members.list", { success: Cluster, error: StoreError.StoreError }),
  Rpc.make("Members.remove", { payload: { id: Schema.String }, error: StoreError.StoreError }),
  Rpc.make("Members.transfer", {
    payload: { to: Schema.optionalKey(Schema.String) },
    success: Schema.UndefinedOr(Schema.String),
    error: StoreError.StoreError
  }),
  Rpc.make("Members.snapshot", { error: StoreError.StoreError })
) {}

export const refuse = (reason: StoreError.Reason) => Effect.fail(storeError(reason))

const noMember = (id: string, members: Cluster["members"]): string =>
  `${JSON.stringify(id)} is not a member of the cluster. Nothing was changed. The members are ${members.map(({ id }) => id).join(", ")}`

/**
 * Fails unless `id` is a member. With `mustBeConnected`, it also fails if that member is unreachable. A leadership
 * transfer needs this check, because the leader accepts no commits while it tries to hand over.
 */
export const checkMember = (
  list: Effect.Effect<Cluster, StoreError.StoreError>,
  id: string,
  mustBeConnected = false
): Effect.Effect<void, StoreError.StoreError> =>
  Effect.flatMap(list, ({ members }) => {
    const member = members.find((each) => each.id === id)
    if (member === undefined) return refuse(new StoreError.InvalidInput({ message: noMember(id, members) }))
    if (member.isConnected || !mustBeConnected) return Effect.void
    const message = `This server can't reach ${JSON.stringify(id)}, so that member can't lead. Nothing was changed`
    return refuse(new StoreError.InvalidInput({ message }))
  })
