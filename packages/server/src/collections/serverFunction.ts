/** Functions of the server (`ServerFunction`) over RPC. */
import type * as Effect from "effect/Effect"
import { hasProperty } from "effect/Predicate"
import type * as Schema from "effect/Schema"
import type { StoreKey } from "@weft/domain/extension"
import type { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../client/Remote.ts"
import { type Call, type Caller, kind, type KindTypes, type Member, type Types } from "./Kind.ts"

/** The options of `ServerFunction.make` and of `ServerQuery.make`. */
export interface Options<
  F extends Schema.Struct.Fields,
  S extends Schema.Constraint,
  ES extends Schema.Constraint,
  R,
  Id
> {
  /** The fields of the input. */
  readonly payload: F
  /** Schema of the result. For a live query, it also decides whether two results are the same. */
  readonly success: S
  /** Schema of the errors of `run` besides `StoreError`. A call that fails has changed nothing. */
  readonly error?: ES | undefined
  /** The store of the transaction. Default: `Store`. */
  readonly store?: StoreKey<Id> | undefined
  /** The body of the transaction. It may run several times. `Rights.User` names the caller. */
  readonly run: (
    payload: NoInfer<Schema.Struct.Type<F>>
  ) => Effect.Effect<NoInfer<S["Type"]>, NoInfer<ES["Type"]> | StoreError, R>
}

/** What a client knows of a function or a query. */
export interface Declaration {
  readonly name: string
  readonly store: StoreKey<any>
  readonly payload: Schema.Struct.Fields
  readonly success: Schema.Constraint
  readonly error?: Schema.Constraint | undefined
}

/** A transaction with the input `P`, the result `A`, and the errors `E` and `StoreError`. */
export interface ServerFunction<in out P, out A, out E, out R> {
  (payload: P): Effect.Effect<A, E | StoreError, R>
  readonly "~serverFunction": Declaration
}

interface FunctionTable<P, A, E> {
  readonly call: Call<P, A, E>
}

type RemoteFunction<P, A, E> = (payload: P) => Effect.Effect<A, E | StoreError, Remote>

const functionHandle =
  <P, A, E>({ send }: Caller<FunctionTable<P, A, E>>): RemoteFunction<P, A, E> =>
  (payload) =>
    send("call", payload)

export interface FunctionKind extends KindTypes {
  readonly types: this["handle"] extends ServerFunction<infer P, infer A, infer E, infer R>
    ? Types<FunctionTable<P, A, E>, RemoteFunction<P, A, E>, R>
    : never
}

type AnyFunction = ServerFunction<unknown, unknown, unknown, unknown>

/** A client has no `local`, and never runs the table. */
export const functionMember = ({ error, name, payload, store, success }: Declaration, local?: AnyFunction): Member => {
  const table = { call: { payload, success, error, mode: "write", run: local! } } as const
  return { name, need: "function", store, table, client: functionHandle }
}

export const functionKind = kind<FunctionKind>((local: AnyFunction) =>
  hasProperty(local, "~serverFunction") ? functionMember(local["~serverFunction"], local) : undefined
)
