/**
 * Lists the kinds of members that a server offers over RPC, and derives the types for an API from their
 * tables.
 */
import { hasProperty } from "effect/Predicate"
import type * as Schema from "effect/Schema"
import type * as Rpc from "effect/rpc/Rpc"
import type * as RpcSchema from "effect/rpc/RpcSchema"
import type { StoreError } from "@weft/domain/StoreError"
import type { StoreMismatch } from "@weft/domain/Tx"
import { coordinationKind } from "./locks/coordination.ts"
import { treeKind } from "./locks/tree.ts"
import type { ServerDefect } from "../protocol/protocolError.ts"
import type { Wire } from "../protocol/Wire.ts"
import { bytesKind } from "./data/bytes.ts"
import { counterKind } from "./data/counter.ts"
import { countersKind } from "./data/counters.ts"
import { docKind } from "./data/doc.ts"
import { jobsKind } from "./jobs/jobs.ts"
import type { Call, Declaration, Feed, Kind, Member, Types } from "./Kind.ts"
import { listKind } from "./data/list.ts"
import { mapKind } from "./data/map.ts"
import { queryKind } from "./functions/query.ts"
import { queueKind } from "./queues/queue.ts"
import { refKind } from "./data/ref.ts"
import { functionKind } from "./functions/serverFunction.ts"
import { workflowKind } from "./functions/workflow.ts"
import { setKind } from "./data/set.ts"
import { topicKind } from "./queues/topic.ts"
import { storedTuplesKind } from "./tuples/stored.ts"

/** A handle is of the first kind that accepts it. */
export const kinds = [
  mapKind,
  queueKind,
  setKind,
  refKind,
  counterKind,
  countersKind,
  listKind,
  jobsKind,
  topicKind,
  bytesKind,
  docKind,
  storedTuplesKind,
  treeKind,
  coordinationKind,
  queryKind,
  functionKind,
  workflowKind
] as const

/** Throws `TypeError` if the handle is of no kind. */
export const memberOf = (tag: string, handle: unknown): Member => {
  // Only declarations have this property.
  if (hasProperty(handle, "~member")) return handle["~member"] as Member
  for (const kind of kinds) {
    const member = kind.memberOf(handle)
    if (member !== undefined) return member
  }
  if (hasProperty(handle, "takeLeased"))
    throw new TypeError(
      `"${tag}" is a tuple space without a store, which a server can't offer. Create it with StoreTupleSpace.make. To keep it in memory, give the server InprocBackend.layer()`
    )
  if (hasProperty(handle, "payloadSchema"))
    throw new TypeError(`"${tag}" is a plain workflow. To offer it, pass it to ServerWorkflow.make`)
  throw new TypeError(`"${tag}" is not a collection: pass handles from DMap.make and the like`)
}

/** The types of the handle `H` under the first of `Kinds` that accepts it. */
type FirstOf<H, Kinds> = Kinds extends readonly [Kind<infer T>, ...infer Rest]
  ? (T & { readonly handle: H })["types"] extends infer Found
    ? [Found] extends [never]
      ? FirstOf<H, Rest>
      : Found
    : never
  : never

type TypesOfHandle<H> = Extract<FirstOf<H, typeof kinds>, Types<unknown, unknown, unknown>>

/** A service that nothing provides. Serving a declaration requires it, so such a program does not compile. */
interface OnlyDeclared {
  readonly key: "@weft/Store/a server needs the real collection, not its declaration"
}

/** `never` if `H` is of no kind. */
type TypesOf<H> =
  H extends Declaration<infer D, unknown>
    ? Types<TypesOfHandle<D>["table"], TypesOfHandle<D>["client"], OnlyDeclared>
    : TypesOfHandle<H>

type RpcOf<Tag extends string, O> =
  O extends Call<infer P, infer A, infer E>
    ? Rpc.Rpc<Tag, Wire<P>, Wire<A>, Wire<E | StoreError | ServerDefect>>
    : O extends Feed<infer P, infer A, infer E>
      ? Rpc.Rpc<Tag, Wire<P>, RpcSchema.Stream<Wire<A>, Wire<E | StoreError | ServerDefect>>, typeof Schema.Never>
      : never

type RpcsOf<N extends string, T> = { [O in keyof T & string]: RpcOf<`${N}.${O}`, T[O]> }[keyof T & string]

/** The RPCs of an API: `"users.get"`, `"inbox.offer"` and so on. */
export type Rpcs<C> = { [N in keyof C & string]: RpcsOf<N, TypesOf<C[N]>["table"]> }[keyof C & string]

/** The same API with handles that call a server. */
export type Client<C> = { readonly [N in keyof C]: TypesOf<C[N]>["client"] }

/** The stores that the handlers need, and the services of functions and queries. */
export type Services<C> = { [N in keyof C]: TypesOf<C[N]>["services"] }[keyof C]

type StoreId = { readonly key: `@weft/Store/${string}` }

/**
 * The services that the Schemas of a collection need, which a client would have to provide too. `never` for a function,
 * a query or a workflow, whose services are only needed on the server.
 */
type CodecServices<H> = H extends ((payload: never) => unknown) | { readonly "~serverWorkflow": unknown }
  ? never
  : Exclude<TypesOf<H>["services"], StoreId>

/**
 * Rejects what is not a collection, and collections whose values need services to be encoded. It replaces the type of
 * such a member by a sentence, which the compiler then shows in its error.
 */
export type Check<C> = {
  readonly [N in keyof C]: [TypesOf<C[N]>] extends [never]
    ? C[N] extends { readonly takeLeased: unknown }
      ? "A server can't offer a LocalTupleSpace. Use StoreTupleSpace.make, with a store in memory if you like"
      : "This has no calls over RPC. Pass collection handles"
    : [CodecServices<C[N]>] extends [never]
      ? [Extract<TypesOf<C[N]>["services"], StoreMismatch<unknown>>] extends [never]
        ? C[N]
        : "This uses a collection of another store. A transaction has one store: set the option `store`"
      : "The values of this collection need services to be encoded: they cannot go over RPC"
}
