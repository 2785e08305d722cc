/**
 * Handles the RPCs that list and change the members of a Raft cluster. `StoreServer.ts` serves them, and `Members.ts`
 * is their client.
 */
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import type * as Rpc from "effect/rpc/Rpc"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import { Replica } from "@weft/backends/internal"
import { commitUnknown, unavailable } from "@weft/domain/internal/errors"
import * as StoreError from "@weft/domain/StoreError"
import type { RaftError } from "@weft/raft/RaftError"
import { currentCaller } from "../auth/Caller.ts"
import { checkMember, MemberRpcs, refuse } from "../protocol/operators/MemberRpcs.ts"
import { clusterOf } from "./overview.ts"

/** Responds to administrators, if the store of the context is a Raft cluster. */
export const layerMemberHandlers: Layer.Layer<Rpc.ToHandler<RpcGroup.Rpcs<typeof MemberRpcs>>> = MemberRpcs.toLayer(
  Effect.map(Effect.serviceOption(Replica), (replica) => {
    const replicaIfAdmin = Effect.flatMap(currentCaller, (caller) => {
      if (caller._tag !== "Administrator") return refuse(new StoreError.Denied({ message: onlyAdministrators }))
      return Option.isSome(replica)
        ? Effect.succeed(replica.value)
        : refuse(new StoreError.InvalidInput({ message: noCluster }))
    })
    const node = Effect.map(replicaIfAdmin, ({ node }) => node)
    const list = Effect.map(
      Effect.flatMap(node, ({ status }) => status),
      clusterOf
    )
    return MemberRpcs.of({
      "Members.list": () => list,
      "Members.remove": ({ id }) => Effect.flatMap(node, ({ remove }) => Effect.mapError(remove(id), clusterFailed)),
      "Members.transfer": ({ to }) =>
        Effect.andThen(
          to === undefined ? Effect.void : checkMember(list, to, true),
          Effect.flatMap(node, ({ transfer }) => Effect.mapError(transfer(to), clusterFailed))
        ),
      "Members.snapshot": () => Effect.flatMap(node, ({ compact }) => compact)
    })
  })
)

const onlyAdministrators = "Only administrators may see and change the members. Nothing was changed"

const noCluster = "The store of this server is not a Raft cluster, so it has no members. Nothing was changed"

const clusterFailed = ({ reason }: RaftError) =>
  reason._tag === "OutcomeUnknown"
    ? commitUnknown(reason.message, { client: "", sequence: 0 })
    : unavailable(`The cluster operation failed: ${reason.message}`, { cause: reason })
