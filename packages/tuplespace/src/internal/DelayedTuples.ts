/**
 * The tuples of a space in a store that wait for the end of a backoff ("Backoff" in docs/internals/TUPLES.md).
 *
 * Such a tuple is stored under its due time, and has no index entries. So searches cost the same however many tuples
 * back off. From its due time on, searches merge it with the matches of the index, and a take removes it where it is.
 * So a search needs no write to see it, and also works in a live query, or for a read-only user.
 *
 * Soon afterwards the tuple is *promoted*: moved back to its position and into the indexes. A process does that when
 * one of its searches has found a due tuple, or while its takes or reads wait (`SpaceWatcher.ts`).
 */
import * as Effect from "effect/Effect"
import type { Range } from "@weft/domain/core/commits/Commit"
import { type Key, successor } from "@weft/domain/core/keys/Key"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import { decodePart } from "@weft/domain/core/keys/KeyDecode"
import type { TupleEntries } from "@weft/domain/core/sessions/SessionCells"
import { jsonOf } from "@weft/domain/core/values/JsonValue"
import { outsideTransactions, putTupleBack, scheduleEviction } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import { type Collection, inSmallSteps, type Item, retry, type TxView } from "@weft/domain/unstable"
import type { Compiled } from "../core/Template.ts"
import { maskPrefix, type SpaceKeys, stampOf, templateClass } from "./SpaceKeys.ts"

/** The maximum number of due tuples that one transaction promotes, that one read fetches, and that a take searches. */
const maxDue = 256

const none: ReadonlyArray<never> = []

export class DelayedTuples {
  private readonly base: Collection<any>
  private readonly keys: SpaceKeys

  constructor(base: Collection<any>, keys: SpaceKeys) {
    this.base = base
    this.keys = keys
  }

  /**
   * Returns the keys of the due tuples that may match a template. If the transaction waits, it wakes when
   * the next tuple is due.
   *
   * After a long time without workers, any number of tuples may be due. The commit of a take could not check them all.
   * So if there are many, a take promotes them first.
   */
  dueFor(tx: TxView, template: Compiled, isTake: boolean): ReadonlyArray<Key> {
    const due = this.due(tx, isTake ? maxDue : Infinity)
    if (due.length === 0) return none
    if (isTake && due.length === maxDue) tx.restart("the backoffs of many tuples had ended", this.promoteAll(false))
    const { delayed, entries } = this.keys
    const step = Effect.map(this.promoteSome(false), (isMore) => (isMore ? 0 : undefined))
    // `scheduleEviction` runs any cleanup task in the background. This one evicts nothing.
    scheduleEviction(tx, { key: delayed, store: this.base.store, step }, tx.nowMillis(), "foreignWrite")
    const [ofArity, ofMask] = [0, template.mask].map((mask) => entries + maskPrefix(template.arity, mask))
    const ofClass = entries + templateClass(template, true)
    const mayMatch = ({ value }: Item): boolean => {
      const { index } = jsonOf(value) as TupleEntries
      return index[0]!.startsWith(ofArity!) && index.every((key) => !key.startsWith(ofMask!) || key.startsWith(ofClass))
    }
    return due.filter(mayMatch).map(({ key }) => this.tupleKey(key))
  }

  /**
   * Promotes all tuples that are due. With `waits`, also waits for the other tuples to become due, until no tuple is in
   * backoff.
   */
  promoteAll(waits: boolean): Effect.Effect<void, StoreError, any> {
    return Effect.asVoid(Effect.repeat(this.promoteSome(waits), { while: (isMore) => isMore }))
  }

  /** Makes one step of `promoteAll`. Returns whether another must follow. */
  private promoteSome(waits: boolean): Effect.Effect<boolean, StoreError, any> {
    const step = (limit: number) =>
      this.base.operation("promote", (tx) => {
        const count = this.promote(tx, limit)
        if (!waits) return count === limit
        if (count === 0 && tx.range(this.keys.firstDelayed).length > 0) throw retry
        return count > 0
      })
    return outsideTransactions(inSmallSteps(maxDue, step))
  }

  /** Promotes up to `max` due tuples, and returns their number. */
  promote(tx: TxView, max: number): number {
    const due = this.due(tx, max)
    this.requeue(tx, due)
    return due.length
  }

  /** Promotes tuples, whether they are due or not. `cells` list their index entries. */
  requeue(tx: TxView, cells: ReadonlyArray<Item>): void {
    const tupleKeys = cells.map(({ key }) => this.tupleKey(key))
    tx.prefetch(tupleKeys, [])
    for (const [i, key] of tupleKeys.entries()) {
      const value = tx.get(key)
      if (value !== undefined) putTupleBack(tx, this.keys.tuples + stampOf(key), value, this.entriesIn(cells[i]!))
      tx.delete(key)
      tx.delete(cells[i]!.key)
    }
  }

  /**
   * Requeues dead letters at their old positions, as `promote` does, without decoding them. The caller has deleted
   * their cells.
   */
  revive(tx: TxView, letters: ReadonlyArray<Item>): void {
    const cellKeys = letters.map(({ key }) => this.keys.entriesOf(key))
    tx.prefetch(cellKeys, [])
    for (const [i, key] of cellKeys.entries()) {
      putTupleBack(tx, this.keys.tuples + stampOf(key), letters[i]!.value, this.entriesIn({ key, value: tx.get(key)! }))
      tx.delete(key)
    }
  }

  /** Returns the time at which the tuple with this key is due. */
  dueMillis(key: Key): number {
    return decodePart(key, this.keys.delayed.length).part as number
  }

  /**
   * For up to `max` due tuples, returns the cell that lists the tuple's index entries (`SpaceKeys.entriesOf`). Reads
   * the clock only if a tuple is in backoff.
   */
  private due(tx: TxView, max: number): ReadonlyArray<Item> {
    const { firstDelayed } = this.keys
    let [next] = tx.range(firstDelayed)
    if (next === undefined) return none
    const due: Array<Item> = []
    if (this.dueMillis(this.tupleKey(next.key)) <= tx.nowMillis()) {
      const end = firstDelayed.start + encodePart(tx.nowMillis()) + "\xff"
      const later = { ...firstDelayed, start: end }
      for (let range: Range = { start: firstDelayed.start, end, limit: Math.min(max, maxDue) }; ;) {
        tx.prefetch([], [range, later])
        const page = tx.range(range)
        due.push(...page)
        if (due.length >= max) return due
        if (page.length < range.limit!) break
        range = { ...range, start: successor(page.at(-1)!.key) }
      }
      next = tx.range(later)[0]
    }
    if (next !== undefined) tx.wakeAt(this.dueMillis(this.tupleKey(next.key)))
    return due
  }

  /** Returns the key of the tuple whose entries are at `key`. */
  private tupleKey(key: Key): Key {
    return this.keys.delayed + key.slice(this.keys.firstDelayed.start.length)
  }

  /**
   * Decodes a cell that lists a tuple's index entries, and forces its keys under this space's prefixes. Any writer of
   * the space can forge such a cell, and a process with more permissions may promote it.
   */
  private entriesIn({ value }: Item): TupleEntries {
    const { index, masks, registry } = jsonOf(value) as TupleEntries
    const within = (prefix: Key, key: Key) => prefix + key.slice(prefix.length)
    return {
      index: index.map((key) => within(this.keys.entries, key)),
      masks,
      registry: within(this.keys.masks, registry)
    }
  }
}

/** Merges a page of tuple keys with those of the `due` tuples whose stamps are `from` or later, oldest first. */
export const withDue = (page: ReadonlyArray<Key>, due: ReadonlyArray<Key>, from: Key, limit: number): Array<Key> =>
  [...page, ...due.filter((key) => stampOf(key) >= from)]
    .sort((a, b) => (stampOf(a) < stampOf(b) ? -1 : 1))
    .slice(0, limit)
