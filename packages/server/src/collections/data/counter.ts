/**
 * Counters (`DCounter`) over RPC: the table of operations that a server runs, and the client's handle that calls them.
 */
import * as Schema from "effect/Schema"
import type { DCounter } from "@weft/domain/DCounter"
import type { Remote } from "../../client/Remote.ts"
import { changeOf } from "../../protocol/Wire.ts"
import { changesFeed, withoutStart } from "../changes.ts"
import { type Stub, collectionKind, type KindTypes, pointRead, rpc, type Types } from "../Kind.ts"

const counterTable = (h: DCounter<any>) => ({
  get: rpc("read", {}, Schema.Number, () => h.get, pointRead),
  add: rpc("write", { delta: Schema.Number }, Schema.Void, (p) => h.add(p.delta)),
  addAndGet: rpc("write", { delta: Schema.Number }, Schema.Number, (p) => h.addAndGet(p.delta)),
  set: rpc("write", { value: Schema.Number }, Schema.Void, (p) => h.set(p.value)),
  reset: rpc("write", {}, Schema.Void, () => h.reset),
  changes: changesFeed(changeOf(Schema.Void, Schema.Number), (p) => h.changes(p))
})

type CounterTable = ReturnType<typeof counterTable>

const counterHandle = ({ listen, name, send }: Stub<CounterTable>): DCounter<Remote> => ({
  name,
  get: send("get", {}),
  add: (delta) => send("add", { delta }),
  increment: send("add", { delta: 1 }),
  decrement: send("add", { delta: -1 }),
  addAndGet: (delta) => send("addAndGet", { delta }),
  set: (value) => send("set", { value }),
  reset: send("reset", {}),
  changes: (options = {}) => withoutStart(listen("changes", options))
})

export interface CounterKind extends KindTypes {
  readonly types: this["handle"] extends DCounter<infer R> ? Types<CounterTable, DCounter<Remote>, R> : never
}

export const counterKind = collectionKind<CounterKind>(["DCounter"], (handle) => ({
  table: counterTable(handle),
  client: counterHandle
}))
