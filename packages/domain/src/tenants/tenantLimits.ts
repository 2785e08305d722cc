/**
 * The default limits of a tenant's store. It keeps recent commits for only a day: a full log of commits takes about 3
 * MB, which is far more than the data of most tenants.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { DefaultLimits, IsTenant } from "../backend/DefaultLimits.ts"

/**
 * Provides these defaults. Wrap the opening of the `Store` as well as that of its backend, because the `Store` opens
 * the new location after a move.
 */
export const withTenantLimits = Effect.provideContext(
  Context.add(Context.make(DefaultLimits, { recentMillis: 86_400_000 }), IsTenant, true)
)
