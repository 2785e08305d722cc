/** Lists (`DList`) over RPC: the table of operations that a server runs, and the client's handle that calls them. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { DList } from "@weft/domain/DList"
import { requireKnownOptions } from "@weft/domain/internal/client"
import type { Remote } from "../../client/Remote.ts"
import { changeOf, omittable, wire, type Wire } from "../../protocol/Wire.ts"
import { changesFeed, withoutStart } from "../changes.ts"
import { type Stub, collectionKind, type KindTypes, pointRead, rpc, type Types } from "../Kind.ts"
import { clearOf, clearTable } from "./clear.ts"
import { sendItems } from "../writes/largeCalls.ts"
import { optionalValue, readFirst } from "../writes/readFirst.ts"

const listTable = <A>(h: DList<A, any>, value: Wire<A>) => {
  const at = { index: Schema.Int }
  const many = { values: Schema.Array(value) }
  const bound = omittable(Schema.Int)
  return {
    get: rpc("read", at, Schema.Option(value), (p) => h.get(p.index), pointRead),
    set: readFirst(
      rpc("write", { ...at, value }, Schema.Option(value), ({ index, value: item }, server) =>
        server.keeping(
          item,
          (merge) => merge(h.get(index), item, { key: index, isItem: true }),
          (next) => h.set(index, next)
        )
      ),
      optionalValue
    ),
    appendAll: rpc("write", many, Schema.Void, (p) => h.appendAll(p.values)),
    prependAll: rpc("write", many, Schema.Void, (p) => h.prependAll(p.values)),
    insert: rpc("write", { ...at, value }, Schema.Boolean, (p) => h.insert(p.index, p.value)),
    remove: readFirst(
      rpc("write", at, Schema.Option(value), (p) => h.remove(p.index)),
      optionalValue
    ),
    indexOf: rpc("read", { value }, Schema.Option(Schema.Int), (p) => h.indexOf(p.value)),
    count: rpc("read", { value }, Schema.Int, (p) => h.count(p.value)),
    removeValue: rpc("write", { value }, Schema.Boolean, (p) => h.removeValue(p.value)),
    values: rpc("read", { from: bound, until: bound }, Schema.Array(value), (p) => h.values(p)),
    size: rpc("read", {}, Schema.Int, () => h.size, pointRead),
    ...clearTable(h),
    changes: changesFeed(changeOf(Schema.Int, value), (p) => h.changes(p))
  }
}

type ListTable<A> = ReturnType<typeof listTable<A>>

const listHandle = <A>(stub: Stub<ListTable<A>>): DList<A, Remote> => {
  const { listen, name, send } = stub
  const appendAll = (given: Iterable<A>) => sendItems(stub, given, {}, (values) => send("appendAll", { values }))
  const prependAll = (given: Iterable<A>) => sendItems(stub, given, {}, (values) => send("prependAll", { values }))
  const remove = (index: number) => send("remove", { index })
  const size = send("size", {})
  return {
    name,
    get: (index) => send("get", { index }),
    set: (index, value) => send("set", { index, value }),
    append: (value) => appendAll([value]),
    appendAll,
    prepend: (value) => prependAll([value]),
    prependAll,
    insert: (index, value) => send("insert", { index, value }),
    remove,
    indexOf: (value) => send("indexOf", { value }),
    count: (value) => send("count", { value }),
    removeValue: (value) => send("removeValue", { value }),
    removeFirst: remove(0),
    removeLast: remove(-1),
    values: (slice = {}) =>
      Effect.andThen(requireKnownOptions("`values`", slice, { from: true, until: true }), send("values", slice)),
    size,
    isEmpty: Effect.map(size, (count) => count === 0),
    clear: clearOf(send),
    changes: (options = {}) => withoutStart(listen("changes", options))
  }
}

export interface ListKind extends KindTypes {
  readonly types: this["handle"] extends DList<infer A, infer R> ? Types<ListTable<A>, DList<A, Remote>, R> : never
}

export const listKind = collectionKind<ListKind>(["DList"], (handle, { value }) => ({
  table: listTable(handle, wire(value!)),
  client: listHandle
}))
