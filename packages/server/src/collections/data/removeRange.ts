/**
 * `removeRange` of maps, sets and indexes over RPC. The client removes the range in steps, with one call for each chunk
 * of keys. A step finds its keys on the server, in its own transaction, so it sees all writes that the client has
 * started before.
 */
import * as Schema from "effect/Schema"
import type { DMap } from "@weft/domain/DMap"
import { ifBounded, removeByIndex, removeFirstByIndex } from "@weft/domain/internal/client"
import { inSteps } from "../../client/calls/HeldWrites.ts"
import type { Remote } from "../../client/Remote.ts"
import { rangeOf, type Wire } from "../../protocol/Wire.ts"
import { rpc, type Stub } from "../Kind.ts"

type Sources<I, K> = Parameters<typeof removeFirstByIndex<I, K, any>>

/**
 * The call for one step: it removes up to `limit` entries. `i` is the Schema of the keys by which `index` is sorted.
 */
export const removeFirstCall = <I, K>(i: Wire<I>, index: Sources<I, K>[0], collection: Sources<I, K>[1]) =>
  rpc("write", { range: rangeOf(i), limit: Schema.Int }, Schema.Tuple([Schema.Int, Schema.Int]), (p) =>
    ifBounded(p.range, removeFirstByIndex(index, collection, { ...p.range, limit: p.limit }))
  )

export const removeRangeOf =
  <I>(
    send: Stub<{ removeFirst: ReturnType<typeof removeFirstCall<I, unknown>> }>["send"]
  ): DMap<I, unknown, Remote>["removeRange"] =>
  (range) =>
    ifBounded(range, inSteps(removeByIndex((limit) => send("removeFirst", { range, limit }))))
