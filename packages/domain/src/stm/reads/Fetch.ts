/**
 * One request of an attempt to the store, and the fibers that wait for it.
 *
 * An attempt has at most one such request at a time. `Fetcher.ts` fills and sends it.
 */
import * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Range } from "../../core/commits/Commit.ts"
import type { Reads } from "../../core/commits/Reads.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { PendingCommit } from "../commits/PendingCommit.ts"

/** The reads that the fibers of an attempt wait for. The first of these fibers sends them. */
export class Fetch {
  readonly keys: Array<Key> = []
  readonly ranges: Array<Range> = []
  /** Number of operations that have added their reads to this request. */
  operations = 0
  /**
   * The newest pending commit that writes some of these keys and that the attempt can't read from. The request is sent
   * only when this commit has an outcome.
   */
  behind: PendingCommit | undefined = undefined
  isSent = false
  exit: Exit.Exit<void, StoreError> | undefined = undefined
  readonly waiters: Array<(next: Effect.Effect<void, StoreError>) => void> = []
  /** The names under which `Fetcher.loading` lists this request. */
  readonly loads: Array<string> = []

  add({ keys, ranges }: Reads, behind: PendingCommit | undefined): void {
    this.operations++
    for (const key of keys) this.keys.push(key)
    for (const range of ranges) this.ranges.push(range)
    if (behind !== undefined && behind.position > (this.behind?.position ?? -1)) this.behind = behind
  }

  /** Waits until the request has ended. The operation then runs again, and looks in memory for what it needs. */
  get ended(): Effect.Effect<void, StoreError> {
    return Effect.callback((resume) => void (this.exit === undefined ? this.waiters.push(resume) : resume(this.exit)))
  }
}
