/**
 * Decides which other processes have died. For this, a process reads the heartbeats of their sessions.
 *
 * A session has expired if its heartbeat didn't change for the full duration of that session's lease, by the observer's
 * monotonic clock. Only time between two successful reads counts. The count restarts if the store may have lost commits
 * (a new epoch). So an outage removes no session, however long it is.
 *
 * An expired session may still be alive. Its removal is a commit that fails if there was a heartbeat after all.
 */
import { epochOf, type Version } from "../commits/Version.ts"

interface ObservedSession {
  heartbeat: number
  unchangedMillis: number
}

/** Keeps the state of one observer. Pass it every read of the heartbeats and every failure. */
export class HeartbeatObserver {
  /** For sessions that don't say how long their lease is. */
  private readonly leaseMillis: number
  private readonly seen = new Map<string, ObservedSession>()
  private lastMillis: number | undefined = undefined
  private epoch = -1

  constructor(leaseMillis: number) {
    this.leaseMillis = leaseMillis
  }

  /** Call this after a failed read. The time since the last read doesn't count. */
  readFailed(): void {
    this.lastMillis = undefined
  }

  /**
   * Takes the current heartbeats, and the lease of each session in milliseconds. Returns the expired sessions with
   * their last heartbeat.
   *
   * This process may have been paused since its last read, together with the processes that it watches. So at most half
   * a lease of that time counts, and a single pause ends no session.
   */
  observe(
    nowMillis: number,
    version: Version,
    heartbeats: Iterable<readonly [sid: string, heartbeat: number, leaseMillis?: number | undefined]>
  ): ReadonlyArray<readonly [sid: string, heartbeat: number]> {
    const epoch = epochOf(version)
    if (epoch !== this.epoch) this.seen.clear()
    const elapsedMillis = this.lastMillis === undefined || epoch !== this.epoch ? 0 : nowMillis - this.lastMillis
    this.epoch = epoch
    this.lastMillis = nowMillis
    const expired: Array<readonly [string, number]> = []
    const present = new Set<string>()
    for (const [sid, heartbeat, leaseMillis = this.leaseMillis] of heartbeats) {
      present.add(sid)
      const seen = this.seen.get(sid)
      if (seen === undefined || seen.heartbeat !== heartbeat) {
        this.seen.set(sid, { heartbeat, unchangedMillis: 0 })
        continue
      }
      seen.unchangedMillis += Math.min(elapsedMillis, leaseMillis / 2)
      if (seen.unchangedMillis >= leaseMillis) expired.push([sid, heartbeat])
    }
    for (const sid of this.seen.keys()) if (!present.has(sid)) this.seen.delete(sid)
    return expired
  }
}
