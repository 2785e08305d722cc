/**
 * Remembers which tuples in a store don't match a template, so that its next search skips them. A pattern has no index.
 * Without this, each take behind a backlog of other tuples would read and test them all.
 *
 * A tuple that is requeued gets its old position, which may be among the skipped ones. Its index entry is written then,
 * so `KnownRange` reports it, and the search finds it in order.
 */
import type { Range } from "@weft/domain/core/commits/Commit"
import { type Key, successor } from "@weft/domain/core/keys/Key"
import { setRecent } from "@weft/domain/core/setRecent"
import { KnownRange } from "@weft/domain/internal"
import { sharedByCopies } from "@weft/domain/internal/copies"
import type { TxView } from "@weft/domain/unstable"
import { isStable, keyOfTemplate, maxRememberedTemplates, minMismatches } from "../core/templateKeys.ts"
import type { Compiled } from "../core/Template.ts"

/** A search remembers no further tuples while this many of the earlier ones may match. Also the length of their pages. */
const maxOpen = 256

/** The index entries that the searches of one template have passed. */
class Passed extends KnownRange {
  /** The mismatches before the first match, less `minMismatches` for each attempt since. */
  credit = 0
  /** Those attempts. Set at the first match. */
  charged: WeakSet<object> | undefined = undefined

  /** Counts a search with a template that is not stable. Returns whether it must test all tuples again. */
  isSpentBy({ root }: TxView): boolean {
    if (this.charged === undefined || this.charged.has(root)) return false
    this.charged.add(root)
    return (this.credit -= minMismatches) < 0
  }
}

/** By opened store and by template. */
export type Mismatches = WeakMap<object, Map<string, Passed>>

/**
 * An operation starts over after each fetch, and then skips the pages that it has passed. Its next page would be a short
 * first one again. So this has the length that the pages of each attempt have reached since their last match.
 */
const pageLengths = sharedByCopies("searchPages", () => new WeakMap<object, WeakMap<KnownRange, number>>())

/** One search through the index entries of a class, oldest first. */
export class Search {
  private readonly tx: TxView
  private readonly all: Mismatches
  private readonly template: Compiled
  private readonly start: Key
  private known: Passed | undefined = undefined
  /** The end of the known part when this search began. */
  private readonly skippedEnd: Key
  /** The entries that were passed since the known part last grew: how many don't match, and the keys of the others. */
  private mismatches = 0
  private open: Array<Key> = []
  private last: Key | undefined = undefined
  /** Set once this search remembers no further entries. */
  private isFull = false
  private hasFound = false

  /** `first` is the first page of the class, which the caller has fetched. */
  constructor(tx: TxView, all: Mismatches, template: Compiled, first: Range) {
    this.tx = tx
    this.all = all
    this.template = template
    this.start = first.start
    const ofStore = all.get(tx.store)
    const known = ofStore?.get(this.name)
    if (known !== undefined && (isStable(template) || !known.isSpentBy(tx)) && known.skip(tx, first)) this.keep(known)
    else ofStore?.delete(this.name)
    this.skippedEnd = this.known?.end ?? first.start
  }

  private get name(): string {
    return this.start + keyOfTemplate(this.template)
  }

  private keep(known: Passed): void {
    const ofStore = this.all.get(this.tx.store) ?? new Map<string, Passed>()
    this.all.set(this.tx.store, ofStore)
    setRecent(ofStore, this.name, (this.known = known), maxRememberedTemplates)
  }

  /** Returns the length of the first page. */
  firstLimit(expected: number): number {
    return Math.max(expected, (this.known && pageLengths.get(this.tx.root)?.get(this.known)) ?? 0)
  }

  /** Like `tx.range`, without the entries that are known not to match. */
  page({ end, limit, start }: Range): ReadonlyArray<{ readonly key: Key }> {
    const { known, skippedEnd, tx } = this
    if (known === undefined || start >= skippedEnd) return tx.range({ start, end, limit })
    const rest = { start: skippedEnd, end, limit }
    const found: Array<{ readonly key: Key }> = []
    for (let from = start; ;) {
      const keys = known.openKeys(from, maxOpen).filter((key) => key < skippedEnd)
      tx.prefetch(keys, keys.length < maxOpen ? [rest] : [])
      for (const key of keys) {
        if (tx.get(key) === undefined) known.close(tx, key)
        else if (found.push({ key }) === limit) return found
      }
      if (keys.length < maxOpen) return [...found, ...tx.range(rest)].slice(0, limit)
      from = successor(keys.at(-1)!)
    }
  }

  /** Call this for each entry, in order. `isMismatch` says that its tuple was tested, and does not match. */
  pass(key: Key, isMismatch: boolean): void {
    if (key < this.skippedEnd) {
      if (isMismatch) this.known!.close(this.tx, key)
      return
    }
    this.isFull ||= !isMismatch && this.open.length + (this.known?.open.size ?? 0) >= maxOpen
    if (this.isFull) return
    if (isMismatch) this.mismatches++
    else this.open.push(key)
    this.last = key
  }

  /** Call this at each match. */
  found(): void {
    this.remember()
    this.hasFound = true
    if (this.known !== undefined) this.known.charged ??= new WeakSet([this.tx.root])
  }

  /** Call this after the last entry. */
  end(): void {
    if (this.hasFound || isStable(this.template)) this.remember()
    else this.all.get(this.tx.store)?.delete(this.name)
  }

  /** Remembers the entries that were passed. `nextLimit` is given at the end of a page, and not at a match. */
  remember(nextLimit?: number): void {
    if (this.known !== undefined) pageLengths.get(this.tx.root)?.delete(this.known)
    if (this.mismatches < (this.known === undefined ? minMismatches : 1)) return
    const known = this.known ?? new Passed(this.start)
    const isExtended = known.extend(this.tx, successor(this.last!), this.open)
    if (known.charged === undefined) known.credit += this.mismatches
    this.mismatches = 0
    this.open = []
    this.isFull ||= !isExtended
    if (!isExtended) return
    if (this.known === undefined) this.keep(known)
    if (nextLimit !== undefined)
      pageLengths.set(this.tx.root, (pageLengths.get(this.tx.root) ?? new WeakMap()).set(known, nextLimit))
  }
}
