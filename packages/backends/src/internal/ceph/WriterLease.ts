/**
 * Makes writes to a store in Ceph fair. A process that has just committed is the first to know the new state, so the
 * commits of others would conflict again and again. After some conflicts, a process takes the lease: it writes its name
 * into the store, and all others wait until it has committed.
 *
 * Correctness does not depend on this. If a lease does not end in time, another process takes it over.
 */
import { setTimeout as sleep } from "node:timers/promises"
import type { Cluster } from "./Cluster.ts"
import { encodeHead, type Head } from "./headCodec.ts"
import { headName, leaseName } from "./omapKeys.ts"

/** Age at which others may end a lease, in milliseconds. */
const maxLeaseMillis = 200

/** How long a process keeps its lease after a conflict, so that the transaction can try again, in milliseconds. */
const keepLeaseMillis = 5

/**
 * Longest backoff between two reads of the head object while another process has the lease, in milliseconds. Doubles
 * from the first value to the second, because the reads of many processes delay the one that writes.
 */
const firstBackoffMillis = 1
const maxBackoffMillis = 16

const noHolder = new Uint8Array()

export class WriterLease {
  private readonly cluster: Cluster
  private readonly object: string
  /**
   * The random name of this process. While it has the lease, the guard (the compare-and-swap token) of the head object
   * is this name (`Head.ts`). Each write compares the guard, so the writes of other processes do nothing.
   */
  readonly name: string
  /** `name`, encoded as the value of the lease entry. */
  private readonly nameBytes: Uint8Array
  /** The head as it was read last. */
  private head: Head | undefined
  /** The name of the process that had the lease at that read, and when this process first saw it there. */
  private holder: Uint8Array = noHolder
  private holderSeenAt = 0
  private timer: NodeJS.Timeout | undefined
  isOurs = false

  constructor(cluster: Cluster, object: string, name: string) {
    this.cluster = cluster
    this.object = object
    this.name = name
    this.nameBytes = Buffer.from(name, "latin1")
  }

  /** Records who has the lease. Call it after each read of the store's state. */
  notice(head: Head, holder: Uint8Array = noHolder): void {
    this.head = head
    if (Buffer.compare(holder, this.holder) === 0) return
    this.holder = holder
    this.holderSeenAt = performance.now()
  }

  /** Waits while another process has the lease, and takes it. `readHead` reads the store's state. */
  async take(readHead: () => Promise<void>): Promise<void> {
    let backoff = firstBackoffMillis
    while (!this.isOurs) {
      const { holder, holderSeenAt } = this
      // An earlier write of this process got no response, and the entry still names this process as the holder.
      if (Buffer.compare(holder, this.nameBytes) === 0) {
        this.isOurs = true
        return
      }
      if (holder.length > 0 && performance.now() - holderSeenAt < maxLeaseMillis) {
        await sleep(backoff * Math.random())
        backoff = Math.min(2 * backoff, maxBackoffMillis)
        await readHead()
        continue
      }
      const code = await this.cluster.write(this.object, {
        expect: [[leaseName, holder]],
        nextGuard: this.name,
        put: [[leaseName, this.nameBytes]]
      })
      this.isOurs = code >= 0
      await readHead()
      // The write has failed, although no other process has taken the lease. The commit then continues without it.
      if (code < 0 && this.holder === holder) return
    }
  }

  /** Records that the lease is over: a commit has ended it, or another process has taken it. */
  markEnded(): void {
    clearTimeout(this.timer)
    this.isOurs = false
  }

  /** Ends the lease soon, unless a commit does so before. */
  endSoon(): void {
    if (!this.isOurs) return
    clearTimeout(this.timer)
    this.timer = setTimeout(() => this.end(), keepLeaseMillis)
  }

  private end(): void {
    const { head } = this
    if (!this.isOurs || head === undefined) return
    this.isOurs = false
    void this.cluster.write(this.object, {
      // Ending the lease sets the guard back to `head.tag`. That must be the tag of the last row, so the head is
      // compared, too. With an older tag as the guard, a process that has missed the last row could write.
      expect: [
        [leaseName, this.nameBytes],
        [headName, encodeHead(head)]
      ],
      nextGuard: head.tag,
      put: [],
      remove: [leaseName]
    })
  }
}
