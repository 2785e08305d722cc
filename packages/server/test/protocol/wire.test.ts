/** The wire format of calls and change events: each can be encoded, and the binary form does not change unnoticed. */
import { createHash } from "node:crypto"
import * as SchemaBinary from "effect/encoding/SchemaBinary"
import type * as Rpc from "effect/rpc/Rpc"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import * as RpcSchema from "effect/rpc/RpcSchema"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import type { Followed } from "@weft/domain/Changes"
import * as Shape from "@weft/domain/core/values/Shape"
import * as DCounter from "@weft/domain/DCounter"
import type * as DRef from "@weft/domain/DRef"
import { JsonCodec } from "@weft/domain/internal"
import { storeError } from "@weft/domain/internal/errors"
import * as CollectionSuite from "@weft/domain/test/CollectionSuite"
import { Undecodable } from "@weft/domain/StoreError"
import * as Collections from "../../src/Collections.ts"
import { structOf } from "../../src/protocol/calls/payloads.ts"
import { planOf } from "../../src/collections/plan.ts"
import { StoreRpcs } from "../../src/protocol/store/StoreRpcs.ts"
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

/**
 * Clients and servers of two versions may meet. A changed line in the snapshot `binaryForms.txt` means that one side
 * may refuse the other's messages. The calls of the raw store may even be misread: in binary, a field that became
 * `optional` instead of `optionalKey`, or nullable, reads as absent. New fields that may be absent are safe. If the
 * change is safe, record the lines again with `vitest -u`. Otherwise raise `protocol`, or give the call a new
 * name.
 */
it("calls keep their binary form", async () => {
  const kinds = new Map(CollectionSuite.subjects.map(({ make, name }) => [name.split(" ")[0]!, make]))
  kinds.set("DCounter.byKey", () => DCounter.byKey("it", { key: Schema.String }))
  const plans = new Map(Array.from(kinds, ([kind, make]) => [kind, planOf({ it: make() })]))
  const groups = [["Store", StoreRpcs] as const, ...Array.from(plans, ([kind, { group }]) => [kind, group] as const)]
  const lines = groups.flatMap(([kind, group]) =>
    Array.from(callsOf(group), (rpc) => {
      const { success } = schemasOf(rpc)
      // The Schema of a write hides its fields, so they come from the table.
      const fields = plans.get(kind)?.members[0]![1].table[rpc._tag.slice("it.".length)]!.payload
      const payload = fields === undefined ? rpc.payloadSchema : JsonCodec.unambiguous(structOf(fields))
      const [sent, received] = [payload, success].map((schema) =>
        hashOf(Shape.of(kind === "Store" ? Schema.toEncoded(schema) : Schema.toType(schema)))
      )
      return `${kind} ${rpc._tag.split(".")[1]}: sent ${sent}, received ${received}\n`
    })
  )
  await expect(lines.join("")).toMatchFileSnapshot("binaryForms.txt")
})

const hashOf = (shape: Shape.Shape) => createHash("sha256").update(JSON.stringify(shape)).digest("hex").slice(0, 8)
