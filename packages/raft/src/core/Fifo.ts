/**
 * A queue (`Fifo`) and a list that is emptied in one step (`Outbox`). The Raft core uses them for every message and
 * request, because plain arrays would cost more.
 *
 * They avoid two costs of arrays in V8: setting `length` calls into the runtime, and the first push on an empty array
 * allocates room for 17 elements.
 */

/** A power of two, so that positions wrap with a bit mask. */
const FIRST_CAPACITY = 8

/**
 * First-in, first-out queue in a ring buffer that grows in powers of two and never shrinks. The owner's limit bounds
 * its size. All operations cost O(1), except `insert`, which costs O(items moved).
 */
export class Fifo<T> {
  length = 0
  private head = 0
  private ring: Array<T | undefined> = new Array<T | undefined>(FIRST_CAPACITY).fill(undefined)

  /** The oldest item, or `undefined` if the queue is empty. */
  get first(): T | undefined {
    return this.ring[this.head]
  }

  /** The item at a position, counted from the oldest (0). The position must be below `length`. */
  at(position: number): T {
    return this.ring[(this.head + position) & (this.ring.length - 1)] as T
  }

  push(item: T): void {
    if (this.length === this.ring.length) this.grow()
    this.ring[(this.head + this.length) & (this.ring.length - 1)] = item
    this.length++
  }

  /** Inserts an item before the one at a position, or at the end if the position is `length`. */
  insert(position: number, item: T): void {
    this.push(item)
    const { head, ring } = this
    const mask = ring.length - 1
    for (let at = this.length - 1; at > position; at--) ring[(head + at) & mask] = ring[(head + at - 1) & mask]
    ring[(head + position) & mask] = item
  }

  /** Removes the oldest item. The queue must not be empty. */
  drop(): void {
    this.ring[this.head] = undefined
    this.head = (this.head + 1) & (this.ring.length - 1)
    this.length--
  }

  clear(): void {
    while (this.length > 0) this.drop()
  }

  *[Symbol.iterator](): Generator<T> {
    for (let position = 0; position < this.length; position++) yield this.at(position)
  }

  private grow(): void {
    const { head, ring } = this
    this.ring = [...ring.slice(head), ...ring.slice(0, head), ...new Array<undefined>(ring.length).fill(undefined)]
    this.head = 0
  }
}

const noItems: ReadonlyArray<never> = []

/** Collects the items of one cycle. `take` returns them as an array that later pushes do not change. */
export class Outbox<T> {
  private items: Array<T> | undefined = undefined

  get isEmpty(): boolean {
    return this.items === undefined
  }

  push(item: T): void {
    if (this.items === undefined) this.items = [item]
    else this.items.push(item)
  }

  take(): ReadonlyArray<T> {
    const { items } = this
    if (items === undefined) return noItems
    this.items = undefined
    return items
  }
}
