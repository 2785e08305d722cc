/**
 * Commits to one location of a store, without an engine. During a move, an engine would wait at the fence
 * (`core/MoveCells.ts`), or follow the store to its new location. The commits that carry out the move must do neither.
 */
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import type { Backend } from "./Backend.ts"
import { isOutage } from "./errors.ts"
import { refusedError } from "./refusedError.ts"
import type { StoreError } from "./StoreError.ts"
import { storeNow } from "./time/storeTime.ts"
import type { CommitRequest } from "../core/commits/Commit.ts"
import type { Version } from "../core/commits/Version.ts"
import { SessionNames } from "./SessionNames.ts"

/** Retries an idempotent call for 5 seconds, in addition to the store's own retries. */
export const withRetries = <A>(call: () => Effect.Effect<A, StoreError>): Effect.Effect<A, StoreError> =>
  Effect.retry(Effect.suspend(call), { while: isOutage, schedule: Schedule.exponential("20 millis"), times: 8 })

type Commit = (
  checked: Pick<CommitRequest, "base" | "reads" | "writes">
) => Effect.Effect<Version | undefined, StoreError>

export class DirectWriter {
  readonly client: string
  private readonly backend: Backend["Service"]
  private readonly send: typeof withRetries
  private sequence = 0

  static readonly make = (backend: Backend["Service"], send = withRetries): Effect.Effect<DirectWriter> =>
    Effect.map(Effect.flatten(SessionNames), (client) => new DirectWriter(backend, client, send))

  private constructor(backend: Backend["Service"], client: string, send: typeof withRetries) {
    this.send = send
    this.backend = backend
    this.client = client
  }

  /**
   * Returns the version of the commit, or `undefined` after a conflict or in another epoch. Make one call at a time.
   * It avoids `Effect.gen`, with which V8 would keep the writes alive until a full garbage collection.
   */
  readonly commit: Commit = Effect.fnUntraced({ self: this }, function* (checked) {
    const id = { client: this.client, sequence: ++this.sequence }
    const atMillis = yield* storeNow(this.backend)
    const request = { ...checked, id, resolvedBelow: id.sequence, atMillis, ranges: [] }
    const [reply] = yield* this.send(() => this.backend.commit([request]))
    if (reply?._tag === "Refused") return yield* refusedError(reply)
    return reply?._tag === "Committed" ? reply.version : undefined
  })
}
