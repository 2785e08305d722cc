/**
 * Checks that tuples are taken in FIFO order, by replaying the store's log commit by commit. All takes must use the
 * same template. A take with n tickets ahead gets tuple n + 1, so it leaves an older tuple for each of them.
 *
 * A waiting take may get a younger tuple, if an older one became free while its commit was on its way. So the audit
 * allows one position for each tuple that became free since the ticket was added. To prevent that, each requeue would
 * have to conflict with all takes in flight, and would still be too late for those that have committed.
 *
 * A tuple is visible from the end of its backoff, which the log does not show. So each delayed one may count or not.
 */
import { Collection } from "@weft/domain/unstable"
import type { CommitRecord } from "@weft/domain/core/commits/Commit"
import { type Key, prefixEnd } from "@weft/domain/core/keys/Key"
import { SpaceKeys, stampOf } from "../../../packages/tuplespace/src/internal/SpaceKeys.ts"

/** A sorted set of stamps. */
class StampSet {
  readonly stamps: Array<Key> = []

  add(stamp: Key): void {
    let at = this.stamps.length
    while (at > 0 && this.stamps[at - 1]! > stamp) at--
    this.stamps.splice(at, 0, stamp)
  }

  countOlder(stamp: Key): number {
    return this.stamps.filter((each) => each < stamp).length
  }

  /** Returns whether the stamp was present. */
  remove(stamp: Key): boolean {
    const at = this.stamps.indexOf(stamp)
    if (at !== -1) this.stamps.splice(at, 1)
    return at !== -1
  }
}

export class Audit {
  readonly counts = {
    commits: 0,
    out: 0,
    handedOver: 0,
    takenAtOnce: 0,
    requeue: 0,
    tickets: 0,
    leftTheLine: 0,
    gaps: 0
  }
  /** Everything that is wrong. */
  readonly wrong: Array<string> = []
  readonly ranges: ReadonlyArray<{ readonly start: Key; readonly end: Key }>
  private readonly keys: SpaceKeys
  private readonly tuples = new StampSet()
  private readonly delayed = new StampSet()
  private readonly tickets = new StampSet()
  private readonly inFlight = new Set<Key>()
  private readonly seen = new Set<Key>()
  /** How often a tuple has become free: it came back, or its taker left or took another one. */
  private freed = 0
  /** For each ticket, how often a tuple had become free when the ticket was added. */
  private readonly freedBefore = new Map<Key, number>()

  constructor(name: string) {
    this.keys = new SpaceKeys(new Collection({ name, kind: "TupleSpace" }))
    const prefixes = [this.keys.tuples, this.keys.delayed, this.keys.tickets, this.keys.inFlight]
    this.ranges = prefixes.map((start) => ({ start, end: prefixEnd(start) }))
  }

  /** The stored tuples, the tuples that were handed out and not received, and the waiting takes. */
  get present(): { readonly tuples: number; readonly inFlight: number; readonly tickets: number } {
    const tuples = this.tuples.stamps.length + this.delayed.stamps.length
    return { tuples, inFlight: this.inFlight.size, tickets: this.tickets.stamps.length }
  }

  see({ changes, version }: CommitRecord): void {
    this.counts.commits++
    const { keys } = this
    const put: Array<Key> = []
    const given: Array<Key> = []
    const asked: Array<Key> = []
    const left: Array<Key> = []
    const delayed: Array<Key> = []
    const due: Array<Key> = []
    for (const { after, before, key } of changes) {
      const isIn = (prefix: Key): boolean => key.startsWith(prefix)
      if (isIn(keys.tuples)) {
        if (before === undefined) put.push(stampOf(key))
        else if (after === undefined) given.push(stampOf(key))
      } else if (isIn(keys.tickets)) (after === undefined ? left : asked).push(stampOf(key))
      else if (isIn(keys.delayed)) (after === undefined ? due : delayed).push(stampOf(key))
      else if (isIn(keys.inFlight)) {
        if (after === undefined) this.inFlight.delete(stampOf(key))
        else this.inFlight.add(stampOf(key))
      }
    }
    const takenFromBackoff = due.filter((stamp) => !put.includes(stamp))
    given.push(...takenFromBackoff)
    const isServed = given.length > 0 && left.length > 0
    if (isServed) this.serve(version, left, given)
    else if (given.length > 0) this.takeImmediately(version, given)
    this.move(put, given, asked, left, isServed ? 1 : 0)
    // Later takers may not have seen such a tuple yet, and have left another one for its taker. That one is free now.
    this.freed += takenFromBackoff.length
    for (const stamp of due) this.delayed.remove(stamp)
    for (const stamp of delayed) this.delayed.add(stamp)
  }

  private move(put: Array<Key>, given: Array<Key>, asked: Array<Key>, left: Array<Key>, served: number): void {
    for (const stamp of given) this.tuples.remove(stamp)
    for (const stamp of left) this.tickets.remove(stamp)
    for (const stamp of asked) {
      this.tickets.add(stamp)
      this.freedBefore.set(stamp, this.freed)
    }
    for (const stamp of put) {
      this.tuples.add(stamp)
      if (this.seen.has(stamp)) {
        this.counts.requeue++
        this.freed++
      } else this.counts.out++
      this.seen.add(stamp)
    }
    this.counts.tickets += asked.length
    this.counts.leftTheLine += left.length - served
    this.freed += left.length - served
  }

  private serve(version: number, left: ReadonlyArray<Key>, given: ReadonlyArray<Key>): void {
    this.counts.handedOver++
    if (left.length !== 1 || given.length !== 1) this.say(version, `${left.length} tickets got ${given.length} tuples`)
    const passed = this.tuples.countOlder(given[0]!) - this.tickets.stamps.indexOf(left[0]!)
    if (passed + this.delayed.countOlder(given[0]!) < 0) this.say(version, "a taker got the tuple of an earlier one")
    if (passed > this.freed - this.freedBefore.get(left[0]!)!) this.say(version, "an older tuple was passed over")
    if (passed > 0) this.freed++
  }

  private takeImmediately(version: number, given: ReadonlyArray<Key>): void {
    this.counts.takenAtOnce += given.length
    given.toSorted().forEach((tuple, i) => {
      const missing = this.tickets.stamps.length + i - this.tuples.countOlder(tuple)
      if (missing < 0 || missing > this.delayed.countOlder(tuple))
        this.say(version, "a take at once did not get the oldest tuple that no taker is due")
    })
  }

  private say(version: number, what: string): void {
    if (this.wrong.length < 20) this.wrong.push(`commit ${version}: ${what}`)
  }
}
