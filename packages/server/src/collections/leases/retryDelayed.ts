/**
 * `retryDelayed` of queues and tuple spaces over RPC. The client asks for one page after the other. So no call lasts
 * long, the permission is checked for each page, and another server can continue after a lost connection.
 */
import * as Schema from "effect/Schema"
import { retryInPages, type RetryPage } from "@weft/domain/internal/client"
import { inSteps } from "../../client/calls/HeldWrites.ts"
import { omittable } from "../../protocol/Wire.ts"
import { rpc, type Stub } from "../Kind.ts"

/** Each character of a key stands for a byte. */
const Cursor = Schema.Struct({ after: Schema.String.check(Schema.isPattern(/^[^\u0100-\uffff]*$/)), began: Schema.Int })

/** `retryPage` returns that of the server's handle. A client builds this table too, and has no such handle. */
export const retryDelayedTable = (retryPage: () => RetryPage<any>) => ({
  retryDelayed: rpc(
    "write",
    { limit: Schema.Int, cursor: omittable(Cursor) },
    Schema.Struct({ retried: Schema.Int, next: Schema.optional(Cursor) }),
    (p) => retryPage()(p.limit, p.cursor)
  )
})

export const retryDelayedMethod = (send: Stub<ReturnType<typeof retryDelayedTable>>["send"]) => () =>
  inSteps(retryInPages((limit, cursor) => send("retryDelayed", { limit, cursor })))
