/**
 * The snapshot of a client's live queries, from which a page renders. All its results are of one version of the store.
 * When a call that writes returns, the snapshot has its change.
 *
 * ```ts
 * const live = yield* Live.client
 * const leaders = remote.leaders.with({ limit: 10 })
 * live.onSnapshot((snapshot) => render(snapshot.get(leaders)))
 * const unsubscribe = live.subscribe(leaders)
 * ```
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "@weft/domain/StoreError"
import type { LiveClient } from "./client/live/LiveTypes.ts"
import { currentRemote, type Remote } from "./client/Remote.ts"

export type { LiveClient, LiveQuery, Snapshot } from "./client/live/LiveTypes.ts"

/**
 * The live queries of the present connection. The streams of `query.live` come from the same snapshots.
 *
 * - Errors: `InvalidInput` if another version of Weft has made the connection.
 * - Cost: one stream for each store in which the client has queries.
 */
export const client: Effect.Effect<LiveClient, StoreError, Remote> = Effect.map(currentRemote, ({ live }) => live)
