/**
 * The refusal by which a server makes sure that a write loses nothing if its client has other Schemas
 * (`collections/writes/readFirst.ts`, `serve/schemas/ClientSchemas.ts`).
 */
import type * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { StoreError } from "@weft/domain/StoreError"

/**
 * This copy of the call changed nothing. It would have returned `result`, which the client must confirm. Without a
 * result, the server needs the text of the client's signature.
 */
export const Unconfirmed = /* @__PURE__ */ Schema.TaggedStruct("@weft/Unconfirmed", {
  result: Schema.optionalKey(Schema.Json)
})
export type Unconfirmed = typeof Unconfirmed.Type
export const isUnconfirmed: (error: unknown) => error is Unconfirmed = /* @__PURE__ */ Schema.is(Unconfirmed)

/** How a client confirms the results of one operation. */
export interface Confirmation {
  /** Whether the last call had to confirm its result, so that the next one probably will. */
  isExpected: boolean
  /** Returns the fields for the copy that follows the `count`th result. Fails if the client can't read that. */
  readonly next: (name: string, result: Schema.Json, count: number) => Effect.Effect<object, StoreError>
}
