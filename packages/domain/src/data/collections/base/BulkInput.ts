/**
 * The iterable that a call such as `setMany` gets. Clients of a server use this too, so it imports nothing of the engine.
 *
 * It is copied when the call is made, because the caller may change it later, and the call may run more than once. But
 * a generator may be endless. So the copy stops at a size that hardly fits into a transaction. The call pulls the rest
 * page by page, and ends when its writes pass a limit.
 */
import * as Effect from "effect/Effect"
import { limitExceeded } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { defaults } from "../../../core/commits/Limits.ts"
import { typeId } from "../../../core/typeId.ts"
import { InputBytes } from "../../../core/values/InputBytes.ts"

/** A browser does not tell the size of its heap. */
const heapBytes = (): number =>
  globalThis.process?.getBuiltinModule?.("node:v8")?.getHeapStatistics().heap_size_limit ?? 0

const minIteratorBytes = 128 * 1024 * 1024

/**
 * How much memory the items of an iterator may take, unless they turn into writes. Only memory tells a long iterator
 * from an endless one, so this follows the heap.
 */
export const maxIteratorBytes = (): number => Math.max(minIteratorBytes, Math.floor(heapBytes() / 4))

/** Whether an iterable is a collection of JavaScript, or an iterator over one. Then it ends. */
const isInMemory = (given: any): boolean =>
  Array.isArray(given) || ArrayBuffer.isView(given) || /^(Array|Map|Set)( Iterator)?$/.test(given[Symbol.toStringTag])

/** One pull ends with the item that brings it to this many bytes. */
const maxPullBytes = 4 * 1024 * 1024

export class BulkInput<A> {
  static readonly is = typeId(this, "BulkInput")
  /** The items that are known so far. */
  readonly items: Array<A>
  /** The estimated memory of the items that were pulled from an iterator. */
  pulledBytes = 0
  private rest: Iterator<A> | undefined = undefined
  /** What the iterator has thrown. It has ended then, so another run of the call would take the items for complete. */
  private failure: { readonly thrown: unknown } | undefined = undefined

  constructor(given: Iterable<A>) {
    const iterator = isInMemory(given) ? undefined : given[Symbol.iterator]?.()
    this.items = iterator === undefined ? Array.from(given) : []
    this.rest = iterator
    if (iterator === undefined) return
    const maxItems = defaults.requestWrites + 1
    // Most iterators are short, and need no look at the heap.
    this.pull(maxItems, maxPullBytes)
    if (!this.isComplete) this.pull(maxItems - this.items.length, maxIteratorBytes() - this.pulledBytes)
  }

  /** Whether `items` has all. */
  get isComplete(): boolean {
    return this.rest === undefined
  }

  /** Returns at most `length` items from an index on. It is empty only at the end. */
  page(from: number, length: number): ReadonlyArray<A> {
    if (from >= this.items.length) this.pull(length, maxPullBytes)
    return this.items.slice(from, from + length)
  }

  /** Pulls all items, for a call that needs them together. Returns an error instead of passing `maxIteratorBytes`. */
  complete(): StoreError | undefined {
    if (!this.isComplete) this.pull(Infinity, maxIteratorBytes() - this.pulledBytes)
    return this.isComplete ? undefined : iteratorTooLong(this.pulledBytes)
  }

  private pull(maxItems: number, maxBytes: number): void {
    if (this.failure !== undefined) throw this.failure.thrown
    const bytes = new InputBytes()
    try {
      for (let i = 0; this.rest !== undefined && i < maxItems && bytes.heap < maxBytes; i++) {
        const next = this.rest.next()
        if (next.done === true) this.rest = undefined
        else {
          this.items.push(next.value)
          bytes.add(next.value)
        }
      }
    } catch (thrown) {
      this.failure = { thrown }
      throw thrown
    }
    this.pulledBytes += bytes.heap
  }
}

/** Makes a call that needs all its items together. */
export const withAllItems = <A, B, E, R>(
  given: Iterable<A>,
  call: (items: ReadonlyArray<A>) => Effect.Effect<B, E, R>
): Effect.Effect<B, E | StoreError, R> => {
  const input = new BulkInput(given)
  const error = input.complete()
  return error === undefined ? call(input.items) : Effect.fail(error)
}

export const iteratorTooLong = (bytes: number): StoreError =>
  limitExceeded(
    `The items of the iterator need more than ${maxIteratorBytes()} bytes of memory (maxIteratorBytes), and it has not ended. ` +
      "Nothing was written. Split it into several calls, or pass an array.",
    { limit: "maxIteratorBytes", max: maxIteratorBytes(), actual: bytes }
  )
