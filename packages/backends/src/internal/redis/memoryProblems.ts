/** Warns that a Redis server is near its limit of memory, before the store refuses commits. */
import type { Problem } from "@weft/domain/Backend"

export interface Memory {
  readonly usedBytes: number
  /** At or above this usage, the store refuses new data. */
  readonly maxBytes: number
  /** Whether the server may first make room by evicting the data of other programs. */
  readonly mayEvict: boolean
}

/** A server is nearly full from this share of its limit. */
const maxUsedShare = 0.9

const megabytes = (bytes: number): number => Math.round(bytes / 1024 ** 2)

/**
 * Reports a nearly full server as an error, like a nearly full disk. But a server that is also a cache is always near
 * its limit, and has room as long as it can evict. That is only a warning.
 */
export const memoryProblems = (memory: Memory | undefined): ReadonlyArray<Problem> => {
  if (memory === undefined || memory.usedBytes < memory.maxBytes * maxUsedShare) return []
  const { maxBytes, mayEvict, usedBytes } = memory
  const when = mayEvict ? "When it is full and has no key left to evict" : "When it is full"
  return [
    {
      level: mayEvict ? "warning" : "error",
      message: `The store's server uses ${megabytes(usedBytes)} MB of its maxmemory of ${megabytes(maxBytes)} MB. ${when}, the store refuses new data. Delete data, or raise maxmemory`
    }
  ]
}
