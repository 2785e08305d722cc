/**
 * Remembers that a client has recently failed to decode an item, tuple or job that it leased. Its next takes then send
 * the digest of its Schema, so that the server skips such work (`schemaDigests.ts` of `@weft/domain`).
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type * as Schema from "effect/Schema"
import { forWire } from "@weft/domain/core/values/Shape"
import { fieldPathsOf, findLacking, type NeededFields, retryUnreadableMillis } from "@weft/domain/internal/client"
import { onlyNewerKnows, undecodable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { steadyMillis } from "../../client/callTimeouts.ts"
import { signatureOf } from "../../protocol/calls/signatures.ts"

/** The least time between two warnings, in milliseconds. */
const warningIntervalMillis = 10_000

export class SchemaDigest {
  private digest: number | undefined
  private lastFailureMillis = Number.NEGATIVE_INFINITY
  private readonly schema: Schema.Constraint
  private knownFields: ReturnType<typeof fieldPathsOf> | undefined
  private lastWarningMillis = Number.NEGATIVE_INFINITY

  constructor(schema: Schema.Constraint) {
    this.schema = schema
  }

  /** The fields of the Schema. A server with other fields says which of them each lease needs (`newerWork.ts`). */
  get fields(): ReturnType<typeof fieldPathsOf> {
    return (this.knownFields ??= fieldPathsOf(forWire(this.schema)))
  }

  /** Returns the error for work of the collection `name`, if this client would drop a field that the work needs. */
  whyNotToRun(name: string, needs: NeededFields): StoreError | undefined {
    const path = findLacking(this.fields, needs)
    if (path === undefined) return undefined
    const message = `The work of ${JSON.stringify(name)} has a field ${onlyNewerKnows}, at ${path}. It is unchanged, and waits for a newer worker`
    return undecodable(message, { key: name })
  }

  /** The digest of the Schema if decoding has failed recently, and otherwise `undefined`. */
  readonly current: Effect.Effect<number | undefined> = Clock.clockWith((clock) =>
    Effect.succeed(steadyMillis(clock) - this.lastFailureMillis < retryUnreadableMillis ? this.digest : undefined)
  )

  /** Warns of work that did not decode, and returns the digest. */
  noteFailure({ message }: StoreError): Effect.Effect<number> {
    return Clock.clockWith((clock) => {
      const digest = (this.digest ??= signatureOf("function", { payload: {}, success: this.schema })().digest)
      const now = (this.lastFailureMillis = steadyMillis(clock))
      if (now - this.lastWarningMillis < warningIntervalMillis) return Effect.succeed(digest)
      this.lastWarningMillis = now
      const warning = `This client cannot read some of its work, and leaves it for one that can. ${message}`
      return Effect.as(Effect.logWarning(warning), digest)
    })
  }
}
