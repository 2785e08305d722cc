/** Queries (`ServerQuery`) over RPC. */
import type * as Effect from "effect/Effect"
import { hasProperty } from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../client/Remote.ts"
import { omittable, wire, type Wire } from "../protocol/Wire.ts"
import { Version } from "./fields.ts"
import { type Caller, feed, kind, type KindTypes, type Member, rpc, type ServerCall, type Types } from "./Kind.ts"
import type { Declaration } from "./serverFunction.ts"

/** A read-only transaction with a name. Call it for one result. */
export interface Query<in P, out A, out E, out R> {
  (payload: P): Effect.Effect<A, E | StoreError, R>
  /**
   * Streams the result, and each later one that differs, as `Tx.live` does. A client's stream goes on after a lost
   * connection, on any server, and never gives a result that is older than the one before.
   */
  readonly live: (payload: P) => Stream.Stream<A, E | StoreError, R>
}

interface Implementation<in P, out A, out E> extends Declaration {
  /** Like `live`, with versions. Each run waits for its turn, and passes its body to `permit`. */
  readonly results: (
    payload: P,
    server: Pick<ServerCall, "inTurn" | "permit">,
    minVersion?: number
  ) => Stream.Stream<{ readonly value: A; readonly version: number }, E | StoreError, any>
}

/** A query where its store is. */
export interface ServerQuery<in P, out A, out E, out R> extends Query<P, A, E, R> {
  readonly "~serverQuery": Implementation<P, A, E>
}

const queryTable = <P, A, E>(h: ServerQuery<P, A, E, any>, declaration: Declaration) => {
  const args: Wire<P> = wire(Schema.Struct(declaration.payload))
  const value: Wire<A> = wire(declaration.success)
  const error = declaration.error && wire<E>(declaration.error)
  return {
    call: rpc("read", { args }, value, (p) => h(p.args), { error }),
    live: feed(
      { args, minVersion: omittable(Version) },
      Schema.Struct({ value, version: Version }),
      (p, server) => h["~serverQuery"].results(p.args, server, p.minVersion),
      { error, resume: (p, { version }) => ({ ...p, minVersion: version }) }
    )
  }
}

type QueryTable<P, A, E> = ReturnType<typeof queryTable<P, A, E>>

const queryHandle = <P, A, E>(
  { listen, send }: Caller<QueryTable<P, A, E>>,
  success: Wire<A>
): Query<P, A, E, Remote> =>
  Object.assign((args: P) => send("call", { args }), {
    live: (args: P) =>
      listen("live", { args }).pipe(
        Stream.map(({ value }) => value),
        // The protocol would keep results for a slow consumer.
        Stream.buffer({ capacity: 1, strategy: "sliding" }),
        // After a reconnect, the server begins with its present result.
        Stream.changesWith(Schema.toEquivalence(success))
      )
  })

export interface QueryKind extends KindTypes {
  readonly types: this["handle"] extends ServerQuery<infer P, infer A, infer E, infer R>
    ? Types<QueryTable<P, A, E>, Query<P, A, E, Remote>, R>
    : never
}

type AnyQuery = ServerQuery<unknown, unknown, unknown, unknown>

/** A client has no `local`, and never runs the table. */
export const queryMember = (declaration: Declaration, local?: AnyQuery): Member => ({
  name: declaration.name,
  need: "function",
  store: declaration.store,
  table: queryTable(local!, declaration),
  client: (caller) => queryHandle(caller, wire(declaration.success))
})

export const queryKind = /* @__PURE__ */ kind<QueryKind>((local: AnyQuery) =>
  hasProperty(local, "~serverQuery") ? queryMember(local["~serverQuery"], local) : undefined
)
