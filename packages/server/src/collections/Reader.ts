/** The state of a client's handle that leases work which it may be unable to decode (`readers.ts` of `@weft/domain`). */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type * as Schema from "effect/Schema"
import type { StoreError } from "@weft/domain/StoreError"
import { steadyMillis } from "../client/callTimeouts.ts"
import { signatureOf } from "../protocol/calls/signatures.ts"

/** The least time between two warnings, in milliseconds. */
const warningMillis = 10_000

export class Reader {
  /** The digest of the Schema, once it has failed to decode some work. */
  digest: number | undefined
  private readonly schema: Schema.Constraint
  private warnedMillis = Number.NEGATIVE_INFINITY

  constructor(schema: Schema.Constraint) {
    this.schema = schema
  }

  /** Warns of work that did not decode, and returns the digest. */
  noteFailure({ message }: StoreError): Effect.Effect<number> {
    return Clock.clockWith((clock) => {
      const digest = (this.digest ??= signatureOf("function", { payload: {}, success: this.schema })().digest)
      const now = steadyMillis(clock)
      if (now - this.warnedMillis < warningMillis) return Effect.succeed(digest)
      this.warnedMillis = now
      const warning = `This client cannot read some of its work, and leaves it for one that can. ${message}`
      return Effect.as(Effect.logWarning(warning), digest)
    })
  }
}
