/** Lets the caller that opens a store choose other default limits. `Tenants` does, because it sees only a store's Layer. */
import * as Context from "effect/Context"
import type { Limits } from "../core/commits/Limits.ts"

/** A store reads this when it opens. Its own option `limits` takes precedence. */
export const DefaultLimits = Context.Reference<Partial<Limits>>("@weft/domain/DefaultLimits", {
  defaultValue: () => ({})
})
