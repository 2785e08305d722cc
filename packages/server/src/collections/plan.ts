/**
 * Derives a *plan* from an API: its members, each with its table of operations, and the RPC group with
 * one RPC for each operation. Client and server make the same plan, so they agree on all tags and Schemas.
 */
import * as Rpc from "effect/rpc/Rpc"
import * as RpcGroup from "effect/rpc/RpcGroup"
import { JsonCodec } from "@weft/domain/internal"
import { sharedByCopies } from "@weft/domain/internal/copies"
import { identityOf, type ApiIdentity } from "../client/apiIdentity.ts"
import { writes } from "../protocol/calls/Mode.ts"
import { failuresOf } from "../protocol/protocolError.ts"
import { wire } from "../protocol/Wire.ts"
import type { Declarations, Member, Operation } from "./Kind.ts"
import { memberOf } from "./kinds.ts"
import { withListChunks } from "./listChunks.ts"
import { liveMembers } from "./functions/liveTable.ts"
import { sessionMembers } from "./locks/sessionTable.ts"
import { checkedPayload } from "./writes/sentFields.ts"
import { protocolMember } from "./protocolTable.ts"
import { signatureMembers } from "./signatureTable.ts"
import { structOf } from "../protocol/calls/payloads.ts"

export interface Plan {
  readonly api: ApiIdentity
  /** The API's entries, each with its key in the API as `tag`. The calls of a member are tagged `tag.operation`. */
  readonly members: ReadonlyArray<readonly [tag: string, member: Member]>
  /**
   * `members` plus Weft's built-in members. One compares signatures, and one checks the protocol. Each store has one
   * for sessions and one for live queries.
   */
  readonly served: Plan["members"]
  readonly group: RpcGroup.RpcGroup<any>
}

const commonFailures = failuresOf(undefined)

/**
 * Makes the RPC of an operation. `isOfApi`: the member is not built in, so the payload may have application data.
 * `hasArguments`: the member is a function or a query.
 */
const rpcOf = (tag: string, isOfApi: boolean, hasArguments: boolean, { error, mode, payload, success }: Operation) =>
  Rpc.make(tag, {
    payload: writes(mode) || isOfApi ? checkedPayload(payload, hasArguments) : JsonCodec.unambiguous(structOf(payload)),
    success: JsonCodec.unambiguous(wire(success)),
    error: error === undefined ? commonFailures : JsonCodec.unambiguous(failuresOf(error)),
    stream: mode === "feed"
  })

const plans = sharedByCopies("plans", () => new WeakMap<object, Plan>())

/** Makes the plan of an API once. Throws `TypeError` if a member is of no kind. */
export const planOf = (collections: object): Plan => cachedPlan(collections, memberOf)

/** Like `planOf`, for declarations only. It does not use the list of all kinds, so a bundler can leave that out. */
export const planOfDeclarations = (api: Declarations): Plan =>
  cachedPlan(api, (tag, { "~member": member }: Partial<Declarations[string]>) => {
    if (member === undefined) throw new TypeError(`"${tag}" is not a declaration: use Api.map and the like, or Api.of`)
    return member
  })

const cachedPlan = (collections: object, find: (tag: string, handle: any) => Member): Plan => {
  const known = plans.get(collections)
  if (known !== undefined) return known
  const members = Object.entries(collections).map(([tag, handle]) => {
    const member = find(tag, handle)
    return [tag, { ...member, table: withListChunks(member.table) }] as const
  })
  const served = [
    ...members,
    ...sessionMembers(members),
    ...liveMembers(members),
    ...signatureMembers(members),
    protocolMember
  ]
  const rpcs = served.flatMap(([tag, { signature, table }]) =>
    Object.entries(table).map(([name, operation]) =>
      rpcOf(`${tag}.${name}`, tag in collections, signature !== undefined, operation)
    )
  )
  const api = identityOf(
    // A declaration of `Api.of` stands for its real handle.
    new Map(Object.entries(collections).map(([tag, handle]) => [tag, handle["~handle"] ?? handle]))
  )
  const plan = { api, members, served, group: RpcGroup.make(...rpcs) }
  plans.set(collections, plan)
  return plan
}
