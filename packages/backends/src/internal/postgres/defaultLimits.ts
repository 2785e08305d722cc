/** The limits of a PostgreSQL store that was given none. */
import type { Limits } from "@weft/domain/Backend"
import { maxKeyBytes } from "./columns.ts"

/** A batch holds the lock of its store, so it must not take long. */
export const defaultLimits: Partial<Limits> = {
  keyBytes: maxKeyBytes,
  valueBytes: 8 * 1024 * 1024,
  requestBytes: 32 * 1024 * 1024,
  requestWrites: 60_000,
  recentCommits: 8192
}
