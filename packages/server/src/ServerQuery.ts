/**
 * Gives a read-only transaction a name and Schemas, so that clients can run it or follow its result. Put it into the
 * record of collections that you serve:
 *
 * ```ts
 * const leaders = ServerQuery.make("leaders", {
 *   payload: { limit: Schema.Int },
 *   success: Schema.Array(Schema.Tuple([Schema.String, Schema.Int])),
 *   run: ({ limit }) => scores.by.points.entries({ reverse: true, limit })
 * })
 * // client: remote.leaders({ limit: 10 }) is an Effect, and remote.leaders.live({ limit: 10 }) a Stream
 * ```
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type { StoreKey } from "@weft/domain/extension"
import { checkFeatures, liveQuery, readOnly } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import type { ServerQuery } from "./collections/query.ts"
import type { Options } from "./collections/serverFunction.ts"
import { wire } from "./protocol/Wire.ts"

export type { Query, RemoteQuery, ServerQuery } from "./collections/query.ts"
export type { Options } from "./collections/serverFunction.ts"

/**
 * Makes a query. A user needs its name among the `functions` of `Rights.rights`, and no right to the collections that it
 * reads. A stream ends with `Denied` when the user loses the right, and has no result from after that.
 *
 * - Errors: the declared `error`, or `StoreError` as for a transaction. `Denied` without the right.
 *   `InvalidInput` if `run` writes.
 * - Conflicts: none for others, because it only reads.
 * - Cost: the reads of `run` on the server. `live` repeats them after each change of what it has read.
 *   Clients with the same payload share that run, unless it reads their identity.
 */
export const make = <
  const F extends Schema.Struct.Fields,
  S extends Schema.Constraint,
  ES extends Schema.Constraint = Schema.Never,
  R = never,
  Id = Store
>(
  name: string,
  options: Options<F, S, ES, R, Id>
): ServerQuery<Schema.Struct.Type<F>, S["Type"], ES["Type"], Id | Tx.Needs<R, Id>> => {
  checkFeatures("ServerQuery.make", options, [])
  const { error, payload, run, store: given, success } = options
  type Input = Schema.Struct.Type<F>
  const store: StoreKey<any> = given ?? Store
  const body = (input: Input) => Effect.suspend(() => run(input))
  const call = (input: Input): Effect.Effect<S["Type"], ES["Type"] | StoreError, any> =>
    Tx.transactWith(readOnly(body(input), name), { label: name, store })
  const equivalence = Schema.toEquivalence(wire<S["Type"]>(success))
  const live = (input: Input): Stream.Stream<S["Type"], ES["Type"] | StoreError, any> =>
    Stream.map(liveQuery(body(input), store, { equivalence, label: name }), ({ value }) => value)
  return Object.assign(call, { live, "~serverQuery": { name, store, payload, success, error, body } })
}
