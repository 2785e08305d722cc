/** What Weft's storage for Effect Cluster needs of Effect beyond its public interface. */
import type { MessageStorage } from "effect/cluster/MessageStorage"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { unknownEffect } from "../../backend/errors.ts"

/** Effect's list of the steps that it runs after a transaction of the message storage has committed. */
export const AfterCommit = Context.Reference<Array<Effect.Effect<unknown, unknown>> | undefined>(
  "effect/cluster/MessageStorage/TransactionNotifications",
  { defaultValue: () => undefined }
)

/**
 * Dies unless the installed Effect still keeps its list under the key of `AfterCommit`. Under another key, callers
 * would get responses before their commit.
 */
export const checkAfterCommit = (storage: MessageStorage["Service"]): Effect.Effect<void> =>
  Effect.flatMap(storage.withTransaction(AfterCommit), (steps) =>
    steps === undefined ? Effect.die(unknownEffect("delay a response until its commit")) : Effect.void
  )

/** The entity of Effect's workflow engine that keeps durable timers. */
export const clockEntity = "Workflow/-/DurableClock"
