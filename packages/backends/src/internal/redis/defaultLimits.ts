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

/**
 * Each time a tenant's store is opened, it gets a new client id, whose deduplication record takes about 260 bytes of
 * the server's memory. The usual 10,000 records would take far more than the data and the log of most tenants.
 */
export const tenantLimits: Partial<Limits> = { ...defaultLimits, clients: 1_000 }
