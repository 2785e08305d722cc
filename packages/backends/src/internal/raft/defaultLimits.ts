/** The limits of a Raft store that was given none. */
import type { Limits } from "@weft/domain/Backend"

/** A commit stays in the memory of each node until the next snapshot. */
export const defaultLimits: Partial<Limits> = { valueBytes: 8 * 1024 * 1024, requestBytes: 16 * 1024 * 1024 }
