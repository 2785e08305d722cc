/**
 * Lets one process at a time flush a store in Ceph. Flushes that overlap stop each other: without the lease, four
 * writers of a bulk import got none of 240 commits flushed. A `WriterLease` would not do, because it stops all commits.
 *
 * The holder renews the lease by writing a random value to an omap entry. If another process sees the same value for
 * `leaseMillis`, it takes over. Correctness does not depend on this, so a holder that was only paused may continue.
 */
import { randomBytes } from "node:crypto"
import { type Cluster, locking } from "./Cluster.ts"
import { codes, outcomeOf } from "./radosError.ts"

/** Writers may wait this long for a dead holder, so it is well below the lease of a session. In milliseconds. */
export const leaseMillis = 3000
const renewMillis = 500

const object = "flush"
const entryName = "lease"
const free = new Uint8Array()

export class FlushLease {
  private readonly cluster: Cluster
  /** The value of the lease entry that this process has last read or written, and when it first read that value. */
  private lastSeenValue: Uint8Array = free
  private firstSeenAt = 0

  constructor(cluster: Cluster) {
    this.cluster = cluster
  }

  /** Runs `work` with the lease. Does nothing if another process has it, unless `takesOver` is set. */
  async run(work: () => Promise<void>, takesOver: boolean): Promise<void> {
    const mayTake = (await this.isFree()) || takesOver
    if (!mayTake || !(await this.compareAndSwap(randomBytes(8)))) return
    let renewal: Promise<unknown> | undefined
    const timer = setInterval(() => {
      renewal ??= this.compareAndSwap(randomBytes(8)).finally(() => (renewal = undefined))
    }, renewMillis).unref()
    try {
      await work()
    } finally {
      clearInterval(timer)
      await renewal
      await this.compareAndSwap(free)
    }
  }

  private async isFree(): Promise<boolean> {
    // The lease's age is measured up to the start of the read. If this process is busy, the response may be handled
    // late, and that delay must not count against the holder.
    const askedAt = performance.now()
    const found = await this.cluster.read(object, [{ names: [entryName] }], locking.wait)
    if (typeof found === "number" && found !== codes.notFound) return false
    const lastSeenValue = typeof found === "number" ? free : (found[0]!.entries[0]?.[1] ?? free)
    if (Buffer.compare(lastSeenValue, this.lastSeenValue) !== 0) {
      this.lastSeenValue = lastSeenValue
      this.firstSeenAt = performance.now()
    }
    return lastSeenValue.length === 0 || askedAt - this.firstSeenAt >= leaseMillis
  }

  /** Returns `false` if another process has changed the entry, or the outcome is unknown. */
  private async compareAndSwap(next: Uint8Array): Promise<boolean> {
    const code = await this.cluster.write(object, {
      create: true,
      expect: [[entryName, this.lastSeenValue]],
      put: [[entryName, next]]
    })
    if (outcomeOf(code) !== "done") return false
    this.lastSeenValue = next
    return true
  }
}
