/** Each call and change event can be encoded. `test/releases` compares their forms with those of the latest release. */
import * as SchemaBinary from "effect/encoding/SchemaBinary"
import type * as Rpc from "effect/rpc/Rpc"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import * as RpcSchema from "effect/rpc/RpcSchema"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import type { Followed } from "@weft/domain/Changes"
import type * as DRef from "@weft/domain/DRef"
import { storeError } from "@weft/domain/internal/errors"
import * as CollectionSuite from "@weft/domain/test/CollectionSuite"
import { Undecodable } from "@weft/domain/StoreError"
import * as Collections from "../../src/Collections.ts"
import { followedOf } from "../../src/protocol/Wire.ts"

const json = Schema.toCodecJson(followedOf<string, number>(Schema.String, Schema.Int))
const decode = (text: string) => Schema.decodeUnknownSync(json)(JSON.parse(text))

const unread = { key: undefined, error: storeError(new Undecodable({ message: "newer", key: "m" })) }
const snapshot: Followed<string, number> = { _tag: "Snapshot", version: 1, entries: [["a", 1]], unreadable: [unread] }
const position = { version: 2, index: 0, origin: { client: "s", sequence: 1 }, isLocal: true, atMillis: 0 }

it("the events of `follow` about unreadable entries survive a JSON round trip", () => {
  for (const sent of [snapshot, { _tag: "Unreadable", ...unread, ...position, isPresent: true } as const]) {
    expect(decode(JSON.stringify(Schema.encodeSync(json)(sent)))).toEqual(sent)
  }
})

/** The Schemas of what a call sends and gets. */
const schemasOf = (rpc: Rpc.AnyWithProps) => ({
  payload: rpc.payloadSchema,
  ...(RpcSchema.isStreamSchema(rpc.successSchema)
    ? { success: rpc.successSchema.success, error: rpc.successSchema.error }
    : { success: rpc.successSchema, error: rpc.errorSchema })
})

const groupOf = (make: () => unknown) => Collections.rpcs({ it: make() as DRef.DRef<number> })
const callsOf = (group: RpcGroup.Any) =>
  [...(group as RpcGroup.RpcGroup<Rpc.AnyWithProps>).requests.values()].filter(
    ({ _tag }) => _tag.startsWith("it.") || _tag.startsWith("Store.")
  )

it("each call of each collection has a binary form", () => {
  for (const { make, name } of CollectionSuite.subjects) {
    for (const rpc of callsOf(groupOf(make))) {
      for (const schema of Object.values(schemasOf(rpc))) {
        expect(() => SchemaBinary.toCodec(schema), `${name}: ${rpc._tag}`).not.toThrow()
      }
    }
  }
})
