/**
 * Makes collections of a store available to clients over RPC. Pass a record of the collections that your
 * application has: `rpcs` makes a typed group, `layerHandlers` serves it from their stores, and `remote` makes the same
 * handles for a client without a store.
 *
 * ```ts
 * const collections = { users, inbox }
 * // server: RpcServer.layer(Collections.rpcs(collections)) with Collections.layerHandlers(collections)
 * // client: Collections.remote(collections).users.get("ada") with Collections.layerRemote(collections)
 * ```
 *
 * A call that writes takes effect once. If its result is lost, the client asks again, on another connection or another
 * server of the same store. Each remote operation is a transaction of its own. Compose transactions on the server.
 */
import * as Effect from "effect/Effect"
import { identity } from "effect/Function"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import * as Rpc from "effect/rpc/Rpc"
import type * as RpcClient from "effect/rpc/RpcClient"
import * as RpcGroup from "effect/rpc/RpcGroup"
import { wholeOption } from "@weft/domain/extension"
import { Description, JsonCodec } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { isLocal } from "@weft/tuplespace/LocalTupleSpace"
import type { Check, Client, Rpcs, Services } from "./collections/Calls.ts"
import type { Mode } from "./protocol/Mode.ts"
import type { OperationTable, Permit, RemoteOperation } from "./collections/call.ts"
import { type CallId, fromHeaders } from "./protocol/callId.ts"
import * as idempotency from "./serve/idempotency.ts"
import { defaultMaxCalls } from "./protocol/callLimits.ts"
import { type Call, guards } from "./serve/middleware.ts"
import { handleOf } from "./collections/handles.ts"
import { withListChunks } from "./collections/listChunks.ts"
import { operationsOf } from "./collections/operations.ts"
import { unwrapReady } from "./collections/queueOperations.ts"
import { tupleTable } from "./collections/tuples.ts"
import { wire } from "./protocol/Wire.ts"
import { make as makeRemote, Remote, type RemoteOptions } from "./client/Remote.ts"

export type { Client, Rpcs, Services } from "./collections/Calls.ts"
export { Remote, type RemoteOptions } from "./client/Remote.ts"

/** One collection of a record: its calls are tagged `tag.operation`. */
interface NamedCollection {
  readonly tag: string
  readonly handle: { readonly name: string }
  /** `undefined` for a tuple space. */
  readonly description: Description.Description | undefined
  readonly table: OperationTable
}

/** The RPCs of a record of collections, and what serves them. */
interface RpcPlan {
  readonly members: ReadonlyArray<NamedCollection>
  readonly group: RpcGroup.RpcGroup<any>
}

const plans = new WeakMap<object, RpcPlan>()

/**
 * Everything that is derived from a record of collections, made once. Throws `TypeError` if a member is not a
 * collection.
 */
const planOf = (collections: object): RpcPlan => {
  const known = plans.get(collections)
  if (known !== undefined) return known
  const members = Object.entries(collections).map(([tag, handle]): NamedCollection => {
    if (isLocal(handle)) return { tag, handle, description: undefined, table: withListChunks(tupleTable(handle)) }
    const description = Description.of(handle)
    if (description === undefined)
      throw new TypeError(`"${tag}" is no collection: give the handles of DMap.make and the like`)
    return { tag, handle, description, table: withListChunks(operationsOf(description)) }
  })
  const group = RpcGroup.make(
    ...members.flatMap(({ table, tag }) =>
      Object.entries(table).map(([operation, { mode, payload, success }]) =>
        Rpc.make(`${tag}.${operation}`, {
          payload: JsonCodec.unambiguous(Schema.Struct(payload)),
          success: JsonCodec.unambiguous(success),
          error: StoreError,
          stream: mode === "feed"
        })
      )
    )
  )
  const plan = { members, group }
  plans.set(collections, plan)
  return plan
}

/**
 * The RPCs of a record of collections, one per operation: `"users.get"`, `"inbox.offer"`, ... All fail with
 * `StoreError`.
 */
export const rpcs = <const C extends Readonly<Record<string, unknown>>>(
  collections: C & Check<C>
): RpcGroup.RpcGroup<Rpcs<C>> => planOf(collections).group as RpcGroup.RpcGroup<any> // the tables are the run-time side of `Rpcs`

/** Runs one call of a member on the server. */
const handlerOf = ({ description, handle, tag }: NamedCollection, name: string, operation: RemoteOperation) => {
  const label = `${tag}.${name}`
  const { mode, run, success, transact = false } = operation
  const store = description?.store ?? Store
  const start = (payload: unknown, permit: Permit, id?: CallId) =>
    permit(run(handle, payload, id, identity) as Effect.Effect<any, StoreError, any>) // a stream only in the mode `feed`
  // Also after the end of the right. `run` asks for it only if no such call has come.
  if (name === "requeue") return (payload: unknown, _: Call, permit: Permit) => run(handle, payload, undefined, permit)
  if (writes.has(mode)) {
    const once =
      description &&
      idempotency.deduplicate({ label, store, success: wire<any>(success), takes: mode === "take", transact })
    return (payload: unknown, { headers }: Call, permit: Permit) => {
      const id = fromHeaders(headers)
      if (id instanceof StoreError) return Effect.fail(id)
      // A tuple space deduplicates its calls by itself, and checks the right only for new ones.
      return once === undefined ? run(handle, payload, id, permit) : once(id, start(payload, permit, id))
    }
  }
  if (mode !== "wait" || description === undefined)
    return (payload: unknown, _: Call, permit: Permit) => start(payload, permit)
  return (payload: unknown, _: Call, permit: Permit) =>
    unwrapReady(Tx.transactWith(start(payload, permit) as Effect.Effect<never, any, any>, { label, store }))
}

/** Options of a server of collections. */
export interface ServerOptions {
  /**
   * Calls, waits and streams that each connection may have in flight. The next one fails with `LimitExceeded`. Default
   * 10,000.
   */
  readonly maxCalls?: number | undefined
}

/**
 * Serves the group of a record of collections from their stores. A client that `Rights.User` names may use only the
 * collections that `Rights.rights` allows.
 */
export const layerHandlers = <const C extends Readonly<Record<string, unknown>>>(
  collections: C & Check<C>,
  { maxCalls = defaultMaxCalls }: ServerOptions = {}
): Layer.Layer<Rpc.ToHandler<Rpcs<C>>, never, Services<C>> => {
  const { group, members } = planOf(collections)
  const guard = guards(wholeOption("maxCalls", maxCalls))
  const handlers = members.flatMap((member) => {
    const { description, handle, table, tag } = member
    const store = description === undefined ? undefined : (description.store ?? Store)
    return Object.entries(table).map(([name, operation]) => {
      const label = `${tag}.${name}`
      const isWrite = writes.has(operation.mode) || name === "requeue"
      const target = { name: handle.name, isWrite, store, waits: waitingModes.has(operation.mode) }
      const handler: (payload: unknown, call: Call, permit: any) => any = handlerOf(member, name, operation)
      return [label, guard[operation.mode === "feed" ? "stream" : "call"](label, target, handler)] as const
    })
  })
  // A group of any RPCs accepts any handlers. `Rpcs<C>` and `Services<C>` have the exact types.
  return group.toLayer(Object.fromEntries(handlers) as any) as Layer.Layer<any, never, any>
}

/** Makes the same handles for a client. Every operation is a call over `Remote`. Pure. */
export const remote = <const C extends Readonly<Record<string, unknown>>>(collections: C & Check<C>): Client<C> =>
  Object.fromEntries(
    planOf(collections).members.map(({ description, handle, table, tag }) => [
      tag,
      handleOf(tag, handle, description, table)
    ])
  ) as Client<C> // built by the same description that `Client` reads from the types

/**
 * Makes the connection for remote handles, over any protocol of `effect/rpc`, such as `RpcClient.layerProtocolSocket`.
 */
export const layerRemote = <const C extends Readonly<Record<string, unknown>>>(
  collections: C & Check<C>,
  options?: RemoteOptions
): Layer.Layer<Remote, never, RpcClient.Protocol> =>
  Layer.effect(
    Remote,
    Effect.suspend(() => {
      const { group, members } = planOf(collections)
      const waits = members.flatMap(({ table, tag }) =>
        Object.entries(table).flatMap(([name, { mode }]) => (waitingModes.has(mode) ? [`${tag}.${name}`] : []))
      )
      return makeRemote(group, new Set(waits), options)
    })
  )

const waitingModes: ReadonlySet<Mode> = new Set(["await", "feed", "wait"])
const writes: ReadonlySet<Mode> = new Set(["await", "take", "write"])
