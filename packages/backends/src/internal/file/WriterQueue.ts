/**
 * Shares a store's file fairly between the processes that write to it. A process commits for one time slice. Then the
 * process that has waited longest goes next. `Writer.ts` asks this class before each transaction.
 *
 * The processes share a small list in a file. Entry 0 names the process that has the *writer lease*, and counts
 * the time slices. Each other entry names a waiting process and the time slice in which it began to wait.
 *
 * The list only gives hints. If it is corrupted, outdated or full of dead processes, that costs milliseconds, since
 * SQLite's lock alone decides who commits. The processes share no clock. Each measures how long it has seen the list
 * unchanged.
 */

/**
 * Length of a time slice, in milliseconds. Passing the lease costs about 2 ms: the next process wakes up, reads the new
 * commits and retries what it had begun. Its first syncs also take twice as long. Four processes with one fiber each
 * reached 22 to 30 % of the throughput of a single process with slices of 8 ms, and 35 to 42 % with 25 ms.
 */
export const sliceMillis = 25

/**
 * On a slow disk, a time slice lasts until this many transactions were written, because the first one often conflicts
 * with the commits of others.
 */
const sliceCommits = 8

/** Maximum length of a time slice, in milliseconds. */
export const maxSliceMillis = 64

/**
 * If the lease has not changed hands for this long, its process may be dead, and the next waiter takes over. In
 * milliseconds.
 */
export const holderTimeoutMillis = 100

/** When the lease is free, each process waits this long for every process ahead of it, in milliseconds. */
export const waiterTimeoutMillis = 1

/** A process that has waited for more time slices than this counts as dead. */
export const maxWaitSlices = 64

/** Entries of the list: the lease and 127 waiting processes. Any further process waits for a free entry first. */
export const queueEntries = 128

/** The list that all processes share: `queueEntries` pairs of 32-bit numbers. */
export interface SharedList {
  /** Reads the list into `words`. */
  readonly readList: (words: Uint32Array) => void
  /** Writes one entry. */
  readonly writeEntry: (words: Uint32Array, entry: number) => void
  /** Wakes the processes that wait for the lease. */
  readonly wakeWaiting: () => void
}

/** Difference of two counts of time slices, which wrap around. */
const slicesBetween = (from: number, to: number): number => (to - from) | 0

export class WriterQueue {
  /** Whether this process has the lease and has locked the file under it, so that it knows all earlier commits. */
  hasLockedFile = false
  /** Whether this process had the lease when it last read the list. */
  hasLease = false
  private readonly id: number
  private readonly list: SharedList
  private readonly words = new Uint32Array(2 * queueEntries)
  private sliceStartedAt = 0
  /** Transactions written in this time slice. */
  private written = 0
  /** The entry in which this process waits, or 0. */
  private entry = 0
  /** The count of time slices at which this process began to wait. A lower arrival goes first. */
  private arrival = 0
  /** Entry 0 after its last change, and when this process saw that change. */
  private seenHolder = 0
  private seenCount = -1
  private seenAt = 0

  /** `id` identifies this process: a 32-bit number other than 0. */
  constructor(list: SharedList, id: number) {
    this.list = list
    this.id = id
  }

  /**
   * Returns how many milliseconds to wait before trying to lock the file, or 0. If other processes are active
   * (`othersSeen`, or the list names some), this takes the lease or queues for it.
   */
  millisToWait(now: number, othersSeen: boolean): number {
    this.list.readList(this.words)
    const hadLease = this.hasLockedFile
    if (this.hasLease && !this.keepLease(now)) this.hasLockedFile = this.hasLease = false
    if (this.hasLease) return 0
    const holder = this.words[0]!
    const count = this.words[1]!
    if (holder !== this.seenHolder || count !== this.seenCount) {
      this.seenHolder = holder
      this.seenCount = count
      this.seenAt = now
    }
    if (this.entry === 0) {
      const others = this.countAhead(Infinity)
      if (holder === 0 && others === 0) {
        if (othersSeen) this.takeLease()
        return 0
      }
      // This process begins to wait. If it has just had a time slice, or has written without the lease so far, it takes
      // the next count as its arrival. That puts it behind the processes that wait already.
      this.arrival = (count + (hadLease || holder === 0 ? 1 : 0)) >>> 0
      // The lease is free, but others are waiting for it. Wake them, so that the first one takes it.
      if (!hadLease && holder === 0) {
        this.seenAt = now
        this.list.wakeWaiting()
      }
    }
    const slicesWaited = slicesBetween(this.arrival, count)
    // If `slicesWaited` is implausible, the count has jumped because the list was corrupted. The other processes would
    // then ignore this one's entry (`isStale`), so it corrects its arrival.
    if (slicesWaited < -1) this.arrival = count
    else if (slicesWaited > maxWaitSlices) this.arrival = (count - maxWaitSlices) >>> 0
    this.enqueue()
    // This process takes the lease once entry 0 has been unchanged for this long. The holder and those ahead have then
    // had their chance, and may be dead.
    const timeoutMillis = (holder === 0 ? 0 : holderTimeoutMillis) + this.countAhead(this.entry) * waiterTimeoutMillis
    const left = timeoutMillis - (now - this.seenAt)
    if (left > 0) return left
    this.evictTimedOutWaiters()
    this.takeLease()
    return 0
  }

  /**
   * Call it after this process had the file's lock. `hasWritten` says whether it committed anything. The first call
   * under a lease begins the time slice.
   */
  recordLock(now: number, hasWritten: boolean): void {
    if (!this.hasLease) return
    this.stopWaiting()
    if (!this.hasLockedFile) {
      this.hasLockedFile = true
      this.sliceStartedAt = now
      this.written = 0
    }
    if (hasWritten) this.written++
  }

  /**
   * Call it when another process has the file's lock. Puts this process into the list, so that the other one sees it.
   */
  recordLockBusy(): void {
    if (this.entry === 0) this.arrival = this.words[1]!
    this.enqueue()
  }

  /** Call it when there is nothing to write. Ends the time slice early. */
  endLease(): void {
    if (!this.hasLease) return
    this.list.readList(this.words)
    if (this.words[0] === this.id) this.releaseLease()
    this.hasLockedFile = this.hasLease = false
  }

  close(): void {
    this.endLease()
    this.stopWaiting()
  }

  /** Whether this process keeps the lease. Passes it on if the time slice is over and others wait. */
  private keepLease(now: number): boolean {
    // Another process took this one for dead.
    if (this.words[0] !== this.id) return false
    if (!this.hasLockedFile || now - this.sliceStartedAt < (this.written < sliceCommits ? maxSliceMillis : sliceMillis))
      return true
    if (this.countAhead(Infinity) === 0) {
      this.sliceStartedAt = now
      this.written = 0
      return true
    }
    this.releaseLease()
    return false
  }

  private takeLease(): void {
    this.words[0] = this.id
    this.words[1] = this.words[1]! + 1
    this.list.writeEntry(this.words, 0)
    this.hasLease = true
  }

  private releaseLease(): void {
    this.words[0] = 0
    this.list.writeEntry(this.words, 0)
    if (this.countAhead(Infinity) > 0) this.list.wakeWaiting()
  }

  /** Writes this process into a free entry of the list, unless it is still there. Does nothing if the list is full. */
  private enqueue(): void {
    const at = 2 * this.entry
    if (this.entry !== 0 && this.words[at] === this.id && this.words[at + 1] === this.arrival) return
    this.entry = 0
    for (let entry = 1; entry < queueEntries && this.entry === 0; entry++) {
      const id = this.words[2 * entry]!
      if (id === 0 || id === this.id || this.isStale(entry)) this.entry = entry
    }
    if (this.entry === 0) return
    this.setOwnEntry(this.id, this.arrival)
  }

  private stopWaiting(): void {
    if (this.entry !== 0) this.setOwnEntry(0, 0)
    this.entry = 0
  }

  private setOwnEntry(id: number, arrival: number): void {
    this.words[2 * this.entry] = id
    this.words[2 * this.entry + 1] = arrival
    this.list.writeEntry(this.words, this.entry)
  }

  /**
   * Whether an entry counts as free, because its process has waited implausibly long or has an arrival in the future.
   */
  private isStale(entry: number): boolean {
    const slicesWaited = slicesBetween(this.words[2 * entry + 1]!, this.words[1]!)
    return slicesWaited > maxWaitSlices || slicesWaited < -1
  }

  /** Counts the processes ahead of `ownEntry`, or all waiting processes if it is `Infinity`. */
  private countAhead(ownEntry: number): number {
    let ahead = 0
    for (let entry = 1; entry < queueEntries; entry++) if (this.isAhead(entry, ownEntry)) ahead++
    return ahead
  }

  private isAhead(entry: number, ownEntry: number): boolean {
    const id = this.words[2 * entry]!
    if (id === 0 || id === this.id || this.isStale(entry)) return false
    const after = slicesBetween(this.arrival, this.words[2 * entry + 1]!)
    return ownEntry === Infinity || after < 0 || (after === 0 && entry < ownEntry)
  }

  /**
   * Removes the processes that did not take a free lease in time. If one of them is alive, it queues again with its old
   * arrival.
   */
  private evictTimedOutWaiters(): void {
    for (let entry = 1; entry < queueEntries; entry++) {
      if (!this.isAhead(entry, this.entry)) continue
      this.words[2 * entry] = 0
      this.list.writeEntry(this.words, entry)
    }
  }
}
