/**
 * The messages by which a client confirms that it can decode the result of a write, before the server commits that
 * write (`collections/readFirst.ts`).
 */
import type * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { StoreError } from "@weft/domain/StoreError"

/** This copy of the call changed nothing. It would have returned `result`. */
export const Unconfirmed = /* @__PURE__ */ Schema.TaggedStruct("@weft/Unconfirmed", { result: Schema.Json })
export type Unconfirmed = typeof Unconfirmed.Type
export const isUnconfirmed: (error: unknown) => error is Unconfirmed = /* @__PURE__ */ Schema.is(Unconfirmed)

/** The fields that `readFirst` adds to the payload of a write. A call without them is not checked. */
export const readerFields = {
  /** The signature of the client's Schema: its digest, or its text once the digest has turned out to differ. */
  reader: Schema.optionalKey(Schema.Union([Schema.Int, Schema.String])),
  // The `result` of the last `Unconfirmed`, which the client sends back after it has decoded it.
  confirmed: Schema.optionalKey(Schema.Json)
}
export type ReaderFields = Schema.Struct.Type<typeof readerFields>

/** How a client confirms the results of one operation. */
export interface Confirmation {
  /** Whether the last call was `Unconfirmed`, so that the next one probably will be. */
  isExpected: boolean
  /** Returns the fields that the first copy of a call adds to its payload. */
  readonly first: () => ReaderFields
  /** Returns the fields for the copy that follows the `count`th refusal. Fails if the client can't read the result. */
  readonly next: (name: string, refusal: Unconfirmed, count: number) => Effect.Effect<object, StoreError>
}
