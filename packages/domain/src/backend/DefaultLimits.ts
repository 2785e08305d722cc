/** Where the limits of a store come from: its option `limits`, and the defaults of the caller that opens it. */
import * as Context from "effect/Context"
import type * as Duration from "effect/Duration"
import { defaults, type Limits } from "../core/commits/Limits.ts"
import { unlimited } from "../core/commits/LogAge.ts"
import { wholeMillis } from "./input/durations.ts"
import { checkOptions } from "./input/knownOptions.ts"

/**
 * Overrides the default limits. It is for a caller that has only a store's Layer, such as that of a tenant, and can't
 * pass options. A store reads this when it opens. Its own option `limits` takes precedence.
 */
export const DefaultLimits = Context.Reference<Partial<Limits>>("@weft/domain/DefaultLimits", {
  defaultValue: () => ({})
})

/** Set while a tenant's store opens, for the defaults and rules that only one kind of store has. */
export const IsTenant = Context.Reference<boolean>("@weft/domain/IsTenant", { defaultValue: () => false })

type Counts = { readonly [N in keyof Omit<Limits, "recentMillis">]?: number | undefined }

/** The option `limits` of a store. */
export interface LimitOptions extends Counts {
  /**
   * How long commits stay in the log. The last 256 always stay. If it is too short, change streams that fall behind
   * get a `Gap`. A longer time takes more space, up to `recentCommits`. Default: 1 day for a tenant, and otherwise
   * `Infinity`.
   */
  readonly logRetention?: Duration.Input | undefined
}

/** Returns the limits in the form that is stored and sent. Throws `RangeError` for an unknown name or an invalid time. */
export const givenLimits = (options: LimitOptions = {}): Partial<Limits> => {
  const { recentMillis: _, ...names } = defaults
  // The `capabilities.limits` of another store have every limit, with `recentMillis` in the place of `logRetention`.
  const isResolved = Object.keys(defaults).every((name) => name in options)
  const given: LimitOptions = { ...options, ...(isResolved && { recentMillis: undefined }) }
  checkOptions("A store", { limits: given }, { limits: { ...names, logRetention: true } })
  const { logRetention, ...counts } = options
  const limits = Object.fromEntries(Object.entries(counts).filter(([, limit]) => limit !== undefined))
  return logRetention === undefined
    ? limits
    : { ...limits, recentMillis: Math.min(wholeMillis("limits.logRetention", logRetention, 1, Infinity), unlimited) }
}
