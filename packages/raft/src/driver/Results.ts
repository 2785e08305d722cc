/**
 * Stores the results of applied commands until the driver of a Raft node can pass them to the callers.
 *
 * A follower may apply a command that it has forwarded before the leader has reported its log index. Only then does the
 * follower know whose result it is. So the newest results are kept, limited in number and bytes.
 */
import type { Applied } from "../core/clients/StateMachine.ts"
import type { Index, Term } from "../core/Types.ts"

const bytesOf = (applied: Applied): number => (applied._tag === "Result" ? applied.data.length : 0)

export class Results {
  /** `index & mask` is the position of an entry's result in the two arrays. */
  private readonly mask: number
  private readonly maxBytes: number
  private readonly terms: Array<Term>
  private readonly results: Array<Applied | undefined>
  /** Lowest and highest index stored. Empty while `first > last`. */
  private first: Index = 1
  private last: Index = 0
  private bytes = 0

  /** `minCapacity` is rounded up to a power of two. */
  constructor(minCapacity: number, maxBytes: number) {
    let size = 1
    while (size < minCapacity) size *= 2
    this.mask = size - 1
    this.maxBytes = maxBytes
    this.terms = new Array<Term>(size).fill(0)
    this.results = new Array<Applied | undefined>(size).fill(undefined)
  }

  /** Stores the result of the next entry. After a gap in the indexes (a snapshot), drops all earlier results. */
  add(index: Index, term: Term, applied: Applied): void {
    if (index !== this.last + 1) this.clear(index)
    if (this.last - this.first + 1 > this.mask) this.drop()
    this.last = index
    this.terms[index & this.mask] = term
    this.results[index & this.mask] = applied
    this.bytes += bytesOf(applied)
    while (this.bytes > this.maxBytes && this.first < this.last) this.drop()
  }

  /** The result of the entry with this index and term, or `undefined` if it is not stored. */
  get(index: Index, term: Term): Applied | undefined {
    if (index < this.first || index > this.last || this.terms[index & this.mask] !== term) return undefined
    return this.results[index & this.mask]
  }

  /** Drops all results. The next index to be added is `next`. */
  clear(next: Index): void {
    while (this.first <= this.last) this.drop()
    this.first = next
    this.last = next - 1
  }

  private drop(): void {
    const at = this.first & this.mask
    const applied = this.results[at]
    if (applied !== undefined) this.bytes -= bytesOf(applied)
    this.results[at] = undefined
    this.first++
  }
}
