/** The requests to a Raft node that have no response yet: their callbacks, deadlines and cancellation. */
import { Fifo } from "../core/Fifo.ts"
import type { Index, Input } from "../core/Types.ts"
import type { AdminOutcome, Cancel, ProposeOutcome } from "./Ports.ts"

export type OpenRequest =
  | { readonly _tag: "Propose"; readonly done: (outcome: ProposeOutcome) => void }
  | { readonly _tag: "Admin"; readonly done: (outcome: AdminOutcome) => void }
  | { readonly _tag: "Read"; readonly done: (index: Index | undefined) => void }

/** A power of two, so that positions wrap with a bit mask. */
const FIRST_CAPACITY = 64

/**
 * A ring buffer that has grown beyond this size is replaced by a small one as soon as it is empty. Also a power of two.
 */
const KEPT_CAPACITY = 4096

export class OpenRequests {
  private readonly timeoutTicks: number
  /**
   * The requests from number `first` to `lastNumber`, in a ring buffer. A `Map` would use more memory, because V8 keeps
   * reallocating the hash table of a map with constant inserts and deletes. Once such a table has reached the old
   * generation of the heap, it keeps the next table and its requests alive until a full garbage collection.
   */
  private ring = new Array<OpenRequest | undefined>(FIRST_CAPACITY).fill(undefined)
  private first = 1
  private count = 0
  /** All requests up to number `last` time out at `until`. */
  private readonly deadlines = new Fifo<{ readonly until: number; last: number }>()
  private lastNumber = 0
  private lastWithDeadline = 0
  /** A request was cancelled since the last cycle. */
  private cancelled = false

  /** `timeoutTicks`: time from the first cycle of the driver that handles a request to the deadline of the request. */
  constructor(timeoutTicks: number) {
    this.timeoutTicks = timeoutTicks
  }

  get size(): number {
    return this.count
  }

  /** Returns the number of the request. */
  add(request: OpenRequest): number {
    const number = ++this.lastNumber
    if (number - this.first >= this.ring.length) this.grow()
    this.ring[number & (this.ring.length - 1)] = request
    this.count++
    return number
  }

  private grow(): void {
    const old = this.ring
    this.ring = new Array<OpenRequest | undefined>(old.length * 2).fill(undefined)
    for (let number = this.first; number < this.lastNumber; number++) {
      this.ring[number & (this.ring.length - 1)] = old[number & (old.length - 1)]
    }
  }

  private has(number: number): boolean {
    return number >= this.first && this.ring[number & (this.ring.length - 1)] !== undefined
  }

  canceller(number: number): Cancel {
    return () => {
      if (this.take(number) !== undefined) this.cancelled = true
    }
  }

  take(number: number): OpenRequest | undefined {
    if (!this.has(number)) return undefined
    const at = number & (this.ring.length - 1)
    const request = this.ring[at]
    this.ring[at] = undefined
    this.count--
    if (this.count === 0 && this.ring.length > KEPT_CAPACITY)
      this.ring = new Array<OpenRequest | undefined>(FIRST_CAPACITY).fill(undefined)
    while (this.first <= this.lastNumber && !this.has(this.first)) this.first++
    return request
  }

  /** Removes and returns all requests. */
  takeAll(): ReadonlyArray<OpenRequest> {
    const all: Array<OpenRequest> = []
    this.takeUpTo(this.lastNumber, all)
    return all
  }

  private takeUpTo(last: number, taken: Array<OpenRequest>): void {
    while (this.count > 0 && this.first <= last) taken.push(this.take(this.first)!)
  }

  /** Removes the inputs of requests that were cancelled before their first cycle. */
  withoutCancelled(inputs: ReadonlyArray<Input>): ReadonlyArray<Input> {
    if (!this.cancelled) return inputs
    this.cancelled = false
    return inputs.filter((input) => !("requestId" in input) || this.has(input.requestId))
  }

  /**
   * Starts the timeout of all requests that were added since the last call. Requests that expire in the same tick share
   * one element of `deadlines`.
   */
  startDeadlines(now: number): void {
    if (this.lastWithDeadline === this.lastNumber) return
    this.lastWithDeadline = this.lastNumber
    const until = Math.ceil(now) + this.timeoutTicks
    const newest = this.deadlines.length === 0 ? undefined : this.deadlines.at(this.deadlines.length - 1)
    if (newest?.until === until) newest.last = this.lastNumber
    else this.deadlines.push({ until, last: this.lastNumber })
  }

  /** Removes and returns the requests whose time is up. */
  takeExpired(now: number): ReadonlyArray<OpenRequest> {
    const late: Array<OpenRequest> = []
    for (let one = this.deadlines.first; one !== undefined && one.until <= now; one = this.deadlines.first) {
      this.deadlines.drop()
      this.takeUpTo(one.last, late)
    }
    return late
  }
}
