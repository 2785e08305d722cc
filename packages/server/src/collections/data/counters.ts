/**
 * Counters by key (`DCounter.byKey`) over RPC: the table of operations that a server runs, and the client's handle that
 * calls them.
 */
import * as Schema from "effect/Schema"
import type { ByKey } from "@weft/domain/DCounter"
import type { Remote } from "../../client/Remote.ts"
import { omittable, rangeOf, timeToLive, wire, type Wire } from "../../protocol/Wire.ts"
import { optionsOf } from "../fields.ts"
import { type Stub, collectionKind, type KindTypes, pointRead, rpc, type Types } from "../Kind.ts"
import { clearOf, clearTable } from "./clear.ts"

const countersTable = <K>(h: ByKey<K, any>, key: Wire<K>) => {
  const addition = { key, delta: Schema.Number, ...timeToLive }
  const entries = Schema.Array(Schema.Tuple([key, Schema.Number]))
  return {
    get: rpc("read", { key }, Schema.Number, (p) => h.get(p.key), pointRead),
    add: rpc("write", addition, Schema.Void, (p) => h.add(p.key, p.delta, optionsOf(p))),
    addAndGet: rpc("write", addition, Schema.Number, (p) => h.addAndGet(p.key, p.delta, optionsOf(p))),
    reset: rpc("write", { key }, Schema.Void, (p) => h.reset(p.key)),
    entries: rpc("read", { range: omittable(rangeOf(key)) }, entries, (p) => h.entries(p.range)),
    ...clearTable(h)
  }
}

type CountersTable<K> = ReturnType<typeof countersTable<K>>

const countersHandle = <K>({ name, send }: Stub<CountersTable<K>>): ByKey<K, Remote> => ({
  name,
  get: (key) => send("get", { key }),
  add: (key, delta, options) => send("add", { key, delta }, options),
  addAndGet: (key, delta, options) => send("addAndGet", { key, delta }, options),
  reset: (key) => send("reset", { key }),
  entries: (range) => send("entries", { range }),
  clear: clearOf(send)
})

export interface CountersKind extends KindTypes {
  readonly types: this["handle"] extends ByKey<infer K, infer R> ? Types<CountersTable<K>, ByKey<K, Remote>, R> : never
}

export const countersKind = collectionKind<CountersKind>(["DCounterByKey"], (handle, { key }) => ({
  table: countersTable(handle, wire(key!)),
  client: countersHandle
}))
