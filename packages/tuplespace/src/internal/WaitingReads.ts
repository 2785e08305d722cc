/**
 * The reads of one process that wait in one space, indexed by the values in their templates. Often each caller waits
 * for a result of its own. If each tuple woke all readers, n results would cost n² wake-ups.
 */
/// <reference lib="es2026.collection" />
import type { Version } from "@weft/domain/core/commits/Version"
import { type Compiled, isIndexableAt, literalsOf } from "../core/Template.ts"
import type { FollowedTuple } from "./FollowedSpace.ts"

/** A read that waits. */
export interface Reader<T> {
  readonly template: Compiled
  /** Gets a tuple that exists after the commit at `version`. It may not match. */
  readonly see: (found: FollowedTuple<T>, version: Version) => void
  /** Called if tuples may have been missed. */
  readonly lookAgain: () => void
  /** The template as text, for `interests`. */
  readonly shown: ReadonlyArray<unknown>
  /** Position in the queue, for `interests`. */
  stamp: Version
}

export class WaitingReads<T extends ReadonlyArray<unknown>> {
  readonly all = new Set<Reader<T>>()
  /** The readers by the mask of their template, and by its values. No map or set is empty. */
  private readonly byMask = new Map<number, Map<unknown, Set<Reader<T>>>>()

  add(reader: Reader<T>): void {
    const { literals, mask } = reader.template
    const byValues = this.byMask.getOrInsertComputed(mask, () => new Map<unknown, Set<Reader<T>>>())
    byValues.getOrInsertComputed(literals, () => new Set<Reader<T>>()).add(reader)
    this.all.add(reader)
  }

  delete(reader: Reader<T>): void {
    const { literals, mask } = reader.template
    const byValues = this.byMask.get(mask)!
    const readers = byValues.get(literals)!
    this.all.delete(reader)
    readers.delete(reader)
    if (readers.size === 0) byValues.delete(literals)
    if (byValues.size === 0) this.byMask.delete(mask)
  }

  /** Yields the readers whose templates have the values of this tuple. Runs no predicate. */
  *candidatesFor(tuple: T): Iterable<Reader<T>> {
    for (const [mask, byValues] of this.byMask)
      if (isIndexableAt(tuple, mask)) yield* byValues.get(literalsOf(tuple, mask)) ?? []
  }

  lookAgain(): void {
    for (const reader of this.all) reader.lookAgain()
  }
}
