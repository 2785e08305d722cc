/** Sets (`DSet`) over RPC: the table of operations that a server runs, and the client's handle that calls them. */
import * as Option from "effect/Option"
import { identity } from "effect/Function"
import * as Schema from "effect/Schema"
import type { SetOptions } from "@weft/domain/DMap"
import type { DSet } from "@weft/domain/DSet"
import { boundFields, unlessUndefined, withAllItems } from "@weft/domain/internal/client"
import type { Remote } from "../../client/Remote.ts"
import { changeOf, followedOf, omittable, rangeOf, timeToLive, wire, type Wire } from "../../protocol/Wire.ts"
import { changesFeed, withoutStart } from "../changes.ts"
import { fromStart, limitField, optionsOf, requeueCall, takingFirst } from "../fields.ts"
import { type Stub, collectionKind, feed, type KindTypes, pointRead, rpc, type Types } from "../Kind.ts"
import { clearOf, clearTable } from "./clear.ts"
import { sendItems } from "../writes/largeCalls.ts"
import { readFirst } from "../writes/readFirst.ts"
import { removeFirstCall, removeRangeOf } from "./removeRange.ts"

const setTable = <A>(h: DSet<A, any>, value: Wire<A>) => {
  const range = { range: omittable(rangeOf(value)) }
  const many = { values: Schema.Array(value) }
  return {
    has: rpc("read", { value }, Schema.Boolean, (p) => h.has(p.value), pointRead),
    add: rpc("write", { value, ...timeToLive }, Schema.Boolean, (p) => h.add(p.value, optionsOf(p))),
    addMany: rpc("write", { ...many, ...timeToLive }, Schema.Int, (p) => h.addMany(p.values, optionsOf(p))),
    remove: rpc("write", { value }, Schema.Boolean, (p) => h.remove(p.value)),
    removeMany: rpc("write", many, Schema.Int, (p) => h.removeMany(p.values)),
    removeFirst: removeFirstCall(value, { keys: (range) => h.values(range) }, h),
    values: rpc("read", range, Schema.Array(value), (p) => h.values(p.range)),
    first: rpc("read", range, Schema.Option(value), (p) => h.first(p.range)),
    takeFirst: readFirst(
      // The cast is safe, because the operation checks the bounds.
      rpc(
        "take",
        range,
        Schema.Option(value),
        (p) => h.takeFirst(p.range as {}),
        takingFirst((first) => h.values(first))
      ),
      (taken) => Option.toArray(taken).map((key) => [["key"], key])
    ),
    size: rpc("read", {}, Schema.Int, () => h.size, pointRead),
    isEmpty: rpc("read", {}, Schema.Boolean, () => h.isEmpty, pointRead),
    ...clearTable(h),
    evictExpired: rpc("write", limitField, Schema.Int, (p) => h.evictExpired(p.limit)),
    requeue: requeueCall(),
    changes: changesFeed(changeOf(value, Schema.Void), (p) => h.changes(p)),
    follow: feed(range, followedOf(value, Schema.Void), (p) => h.follow(p.range), fromStart)
  }
}

type SetTable<A> = ReturnType<typeof setTable<A>>

const setHandle = <A>({ connection, listen, name, send, store }: Stub<SetTable<A>>): DSet<A, Remote> => ({
  name,
  has: (value) => send("has", { value }),
  add: (value, options?: SetOptions) => send("add", { value }, options),
  addMany: (given, options) =>
    sendItems({ connection, name, store }, given, { keyOf: identity, maySkip: true }, (values) =>
      send("addMany", { values }, options)
    ),
  remove: (value) => send("remove", { value }),
  removeMany: (given) => withAllItems(given, (values) => send("removeMany", { values })),
  removeRange: removeRangeOf<A>(send),
  values: (range) => send("values", { range }),
  first: (range) => send("first", { range }),
  takeFirst: (range) => unlessUndefined("takeFirst", range, boundFields, send("takeFirst", { range })),
  size: send("size", {}),
  isEmpty: send("isEmpty", {}),
  clear: clearOf(send),
  evictExpired: (limit) => send("evictExpired", { limit }),
  changes: (options = {}) => withoutStart(listen("changes", options)),
  follow: (range) => listen("follow", { range })
})

export interface SetKind extends KindTypes {
  readonly types: this["handle"] extends DSet<infer A, infer R> ? Types<SetTable<A>, DSet<A, Remote>, R> : never
}

export const setKind = collectionKind<SetKind>(["DSet"], (handle, { key }) => ({
  table: setTable(handle, wire(key!)),
  client: setHandle
}))
