/**
 * Describes the operations that a collection offers over RPC. Each has a mode, the Schemas of its input and result, and
 * a function that runs it on the server. Also has the Schemas that many operations share.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type * as Stream from "effect/Stream"
import type { StoreError } from "@weft/domain/StoreError"
import { Origin, wire } from "../protocol/Wire.ts"
import type { CallId } from "../protocol/callId.ts"
import type { Mode } from "../protocol/Mode.ts"

/** Checks the right of the user, then runs a call. */
export type Permit = (run: Effect.Effect<any, StoreError, any>) => Effect.Effect<any, StoreError, any>

/** Does nothing without the right. */
export const ifPermitted = (permit: Permit, run: Effect.Effect<unknown, StoreError, any>) =>
  Effect.catchReason(Effect.asVoid(permit(run)), "StoreError", "Denied", () => Effect.void)

export interface RemoteOperation {
  readonly mode: Mode
  readonly payload: Schema.Struct.Fields
  readonly success: Schema.Top
  /** Whether the server must run it inside a transaction, even without an id. */
  readonly transact?: boolean
  // All kinds share one table. The description that selected the table has the type of `handle`.
  // `id`: that of a call that writes, if the client has sent one.
  // `permit`: for tuple spaces, which deduplicate their writing calls themselves. A retried call needs no right.
  readonly run: (
    handle: any,
    payload: any,
    id: CallId | undefined,
    permit: Permit
  ) => Effect.Effect<any, any, any> | Stream.Stream<any, any, any>
}

/** The operations of a collection, by name. */
export type OperationTable = Readonly<Record<string, RemoteOperation>>

export const noPayload = {}
/** A `CallId`. */
export const callIdFields = { series: Schema.String, sequence: Schema.Int }
export const limitField = { limit: Schema.optionalKey(Schema.Int) }
export const Version = Schema.Int
export const Expected = Schema.Union([Schema.Literal("empty"), Version])
export const changesPayload = {
  from: Schema.optional(
    Schema.Union([Version, Schema.Struct({ version: Version, index: Schema.Int, origin: Schema.optional(Origin) })])
  )
}

/** Converts options from the wire to `SetOptions`. */
export const optionsOf = (payload: { readonly timeToLiveMillis?: number; readonly delayMillis?: number }) => ({
  ...(payload.timeToLiveMillis === undefined ? {} : { timeToLive: payload.timeToLiveMillis }),
  ...(payload.delayMillis === undefined ? {} : { delay: payload.delayMillis })
})

export const rpc = (
  mode: Mode,
  payload: Schema.Struct.Fields,
  success: Schema.Constraint,
  run: RemoteOperation["run"],
  options?: Pick<RemoteOperation, "transact">
): RemoteOperation => ({ mode, payload, success: wire<any>(success), run, ...options })
