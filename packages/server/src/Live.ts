/**
 * The snapshot of a client's live queries, from which a UI renders. All its results come from one version of the store.
 * When a call that writes returns, the snapshot includes its change.
 *
 * ```ts
 * const live = yield* Live.client
 * const leaders = remote.leaders.with({ limit: 10 })
 * live.onSnapshot((snapshot) => render(snapshot.get(leaders)))
 * const unsubscribe = live.subscribe(leaders)
 * ```
 */
import * as Effect from "effect/Effect"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import type { LiveClient } from "./client/live/LiveTypes.ts"
import { connectionsIn, apisOf } from "./client/ownConnection.ts"
import { shown } from "./client/apiIdentity.ts"
import { currentRemote, type Remote } from "./client/Remote.ts"
import type { RemoteQuery } from "./collections/functions/query.ts"

export type { LiveClient, LiveQuery, Snapshot } from "./client/live/LiveTypes.ts"

/**
 * The live queries of the current connection. The streams of `query.live` come from the same snapshots.
 *
 * - Errors: `InvalidInput` if clients of several APIs are provided. Use `clientOf` then. Also if another version of
 *   Weft created the connection.
 * - Cost: one stream for each store in which the client has queries.
 */
export const client: Effect.Effect<LiveClient, StoreError, Remote> = Effect.flatMap(currentRemote, (current) =>
  Effect.withFiber(({ context }) => {
    const all = connectionsIn(context, current)
    if (all.length === 1) return Effect.succeed(current.live)
    const message = `Live.client can't choose between the clients of ${shown(apisOf(all))}. Use \`Live.clientOf(query)\``
    return Effect.fail(invalidInput(message))
  })
)

/**
 * Like `client`, in a program with several clients. Returns the live queries of the connection that a query uses:
 * `Live.clientOf(remote.leaders)`.
 *
 * - Errors: `InvalidInput` if no client is provided for the API of the query, or several match it.
 * - Cost: as `client`.
 */
export const clientOf = (query: RemoteQuery<never, unknown, unknown>): Effect.Effect<LiveClient, StoreError, Remote> =>
  Effect.map(query["~connection"], ({ live }) => live)
