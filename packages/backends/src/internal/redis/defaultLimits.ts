/** The limits of a Redis store that was given none. */
import type { Limits } from "@weft/domain/Backend"

/** A call must take much less time than a failover. */
export const defaultLimits: Partial<Limits> = {
  valueBytes: 8 * 1024 * 1024,
  requestBytes: 32 * 1024 * 1024,
  requestWrites: 60_000,
  deleteRangeKeys: 20_000,
  recentCommits: 8192
}
