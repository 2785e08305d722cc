/**
 * Byte arrays (`DBytes`) over RPC: the table of operations that a server runs, and the client's handle that calls them.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { DBytes } from "@weft/domain/DBytes"
import { requireKnownOptions } from "@weft/domain/internal/client"
import type { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../../client/Remote.ts"
import { changeOf, omittable } from "../../protocol/Wire.ts"
import { changesFeed, withoutStart } from "../changes.ts"
import { type Stub, collectionKind, type KindTypes, pointRead, rpc, type Types } from "../Kind.ts"
import { atOnceOrInSteps, stepLimit } from "../writes/largeRemovals.ts"

/** The internal method of a real `DBytes` that the server needs. */
interface LocalBytes extends DBytes<any> {
  readonly cutOff: (size: number, limit: number) => Effect.Effect<number, StoreError, any>
}

const bytesTable = (h: LocalBytes) => {
  const bytes = Schema.Uint8ArrayFromBase64
  const bound = omittable(Schema.Int)
  return {
    size: rpc("read", {}, Schema.Int, () => h.size, pointRead),
    read: rpc("read", { from: bound, until: bound }, bytes, (p) => h.read(p)),
    write: rpc("write", { offset: Schema.Int, bytes }, Schema.Void, (p) => h.write(p.offset, p.bytes)),
    append: rpc("write", { bytes }, Schema.Void, (p) => h.append(p.bytes)),
    resize: rpc("write", { size: Schema.Int }, Schema.Void, (p) => h.resize(p.size)),
    cutOff: rpc("write", { size: Schema.Int, limit: stepLimit }, Schema.Int, (p) => h.cutOff(p.size, p.limit)),
    changes: changesFeed(changeOf(Schema.Int, bytes), (p) => h.changes(p))
  }
}

type BytesTable = ReturnType<typeof bytesTable>

const bytesHandle = ({ listen, name, send }: Stub<BytesTable>): DBytes<Remote> => ({
  name,
  size: send("size", {}),
  read: (part = {}) =>
    Effect.andThen(requireKnownOptions("`read`", part, { from: true, until: true }), send("read", part)),
  write: (offset, bytes) => send("write", { offset, bytes }),
  append: (bytes) => send("append", { bytes }),
  resize: (size) => {
    const whole = send("resize", { size })
    return atOnceOrInSteps(whole, (limit) => send("cutOff", { size, limit }), whole)
  },
  changes: (options = {}) => withoutStart(listen("changes", options))
})

export interface BytesKind extends KindTypes {
  readonly types: this["handle"] extends DBytes<infer R> ? Types<BytesTable, DBytes<Remote>, R> : never
}

export const bytesKind = collectionKind<BytesKind>(["DBytes"], (handle) => ({
  table: bytesTable(handle),
  client: bytesHandle
}))
