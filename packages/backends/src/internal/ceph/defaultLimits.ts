/** The limits of a Ceph store that was given none. */
import type { Limits } from "@weft/domain/Backend"

/** A request is also refused if it exceeds `maxWriteBytes` with the cells that it replaces. */
export const defaultLimits: Partial<Limits> = {
  valueBytes: 4 * 1024 * 1024,
  requestBytes: 16 * 1024 * 1024,
  requestWrites: 60_000,
  deleteRangeKeys: 20_000,
  recentCommits: 8192
}
