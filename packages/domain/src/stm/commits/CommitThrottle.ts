/**
 * Load shedding: finds the commits that have waited too long for an overloaded server.
 *
 * A server limits how long work may wait (`Capabilities.maxQueueMillis`). But the commits of a busy client also wait in
 * the client's own queue, where the server can't see them. So `GroupCommit.ts` asks this class before each batch, and
 * fails the late commits without sending them.
 */
import { BatchThrottle } from "../../backend/BatchThrottle.ts"
import { isHeartbeat, isKeepAliveCommit } from "../../core/sessions/keepAliveCalls.ts"
import type { PendingCommit } from "./PendingCommit.ts"

/**
 * A burst of commits can delay the heartbeat of a session until its lease ends. So once a heartbeat has waited this
 * many times `maxQueueMillis`, all commits that have waited longer than `maxQueueMillis` are refused.
 */
const heartbeatFactor = 8

/**
 * After a stall, the queue gets at least this many times `maxQueueMillis` to catch up. It must not get the full
 * `heartbeatFactor` again: the stall may be a large batch on a slow link, and part of the lease has passed meanwhile.
 */
const afterStallFactor = 2

export class CommitThrottle extends BatchThrottle {
  private heartbeats: Array<PendingCommit> = []

  queued(pending: PendingCommit): void {
    pending.queuedMillis = this.now()
    this.backlog.arrive(1)
    if (isHeartbeat(pending.writes)) this.heartbeats.push(pending)
  }

  /**
   * Removes the commits that have waited too long from the queue, and returns them. Commits that keep sessions alive or
   * release something stay (`core/sessions/keepAliveCalls.ts`).
   */
  takeLate(queue: Array<PendingCommit>): ReadonlyArray<PendingCommit> {
    const now = this.now()
    const latest = now - (this.isHeartbeatLate(now) ? this.backlog.maxQueueMillis : this.backlog.maxWaitMillis)
    const late: Array<PendingCommit> = []
    let kept = 0
    for (let i = 0; i < queue.length && queue[i]!.queuedMillis < latest; i++) {
      const pending = queue[i]!
      if (isKeepAliveCommit(pending.writes)) queue[kept++] = pending
      else late.push(pending)
    }
    if (late.length > 0) queue.splice(kept, late.length)
    return late
  }

  private isHeartbeatLate(now: number): boolean {
    if (this.heartbeats.length === 0) return false
    this.heartbeats = this.heartbeats.filter(({ status }) => status === "queued")
    const since = this.heartbeats[0]?.queuedMillis ?? now
    const { maxQueueMillis, stallMillis } = this.backlog
    return now - since > Math.max(maxQueueMillis * heartbeatFactor, stallMillis + maxQueueMillis * afterStallFactor)
  }
}
