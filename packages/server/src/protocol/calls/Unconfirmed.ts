/** What client and server exchange for a write that returns stored values (`collections/readFirst.ts`). */
import * as Schema from "effect/Schema"

/** The call changed nothing. It would have returned `result`. */
export const Unconfirmed = /* @__PURE__ */ Schema.TaggedStruct("@weft/Unconfirmed", { result: Schema.Json })
export type Unconfirmed = typeof Unconfirmed.Type
export const isUnconfirmed: (error: unknown) => error is Unconfirmed = /* @__PURE__ */ Schema.is(Unconfirmed)

/** The fields that the payload gains. A call without them is not checked. */
export const readerFields = {
  /** The signature of the client's Schema: its digest, or its text once the digest has turned out to differ. */
  reader: Schema.optionalKey(Schema.Union([Schema.Int, Schema.String])),
  confirmed: Schema.optionalKey(Schema.Json)
}
export type ReaderFields = Schema.Struct.Type<typeof readerFields>
