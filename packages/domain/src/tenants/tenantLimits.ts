/** The default limits of a tenant's store. A full log takes about 3 MB, which is far more than the data of most tenants. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { DefaultLimits, IsTenant } from "../backend/DefaultLimits.ts"

/** Wrap the opening of the `Store`, too, because that opens the new location after a move. */
export const withTenantLimits = Effect.provideContext(
  Context.add(Context.make(DefaultLimits, { recentMillis: 86_400_000 }), IsTenant, true)
)
