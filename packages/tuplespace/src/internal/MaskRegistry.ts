/**
 * Reads which indexes a tuple space in a store has ("Index" in docs/internals/TUPLES.md). An index finds tuples of one
 * length (arity) by their values in certain fields. A bit mask says which fields: the mask 0b101 stands for the first
 * and the third. The store has one cell for each index. Each transaction that needs the indexes has these cells in its
 * read set, so it never commits with an outdated list.
 */
import type { Range } from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import * as KeyDecode from "@weft/domain/core/keys/KeyDecode"
import type { Value } from "@weft/domain/core/values/Value"
import { type Item, type TxView } from "@weft/domain/unstable"
import { readyValue, StableRange } from "@weft/domain/internal"
import { classesOf, rangeOf, type SpaceKeys } from "./SpaceKeys.ts"

/** The maximum number of cached arities. Exceeding it clears the cache. */
const maxArities = 64
/** The maximum number of indexed masks of one arity, besides mask 0. */
export const maxMasks = 16

/**
 * The limit for reading the cells of an arity. It exceeds the possible number of cells, so it never truncates the read.
 * It is set because the file store keeps a range in memory only if it has a limit.
 */
const readLimit = maxMasks + 1

/** The masks that have an index, for tuples of one length. */
export interface IndexedMasks {
  /** Prefix of their cells. */
  readonly prefix: Key
  /** Mask 0 comes first. Its index has all tuples of this length. It always exists, so it has no cell. */
  readonly masks: ReadonlyArray<number>
  /** Keys of the other masks' cells, in order. */
  readonly cells: ReadonlyArray<Key>
  /** Whether the index of each other mask is complete. */
  readonly ready: ReadonlyArray<boolean>
}

interface CachedArity {
  readonly cells: StableRange
  kept: IndexedMasks
}

export class MaskRegistry {
  private readonly masks: Key
  private readonly arities = new Map<number, CachedArity>()

  constructor({ masks }: SpaceKeys) {
    this.masks = masks
  }

  /** Returns the range of an arity's cells. */
  range(arity: number): Range {
    return this.arity(arity).cells.range
  }

  /** Returns the key of an index's cell. */
  cellKey(arity: number, mask: number): Key {
    return this.range(arity).start + encodePart(mask)
  }

  /** Reads the masks of an arity. */
  read(tx: TxView, arity: number): IndexedMasks {
    const cached = this.arity(arity)
    return masksIn(cached, cached.cells.read(tx))
  }

  /**
   * Like `read`, but assumes that the masks are still as this process last read them. The commit checks that. This
   * saves a round trip, because with busy writers the read cache does not keep the masks for long. Use it only in an
   * operation that writes, and is not a part of a user's transaction.
   */
  guess(tx: TxView, arity: number): IndexedMasks {
    const cached = this.arity(arity)
    return masksIn(cached, cached.cells.guess(tx))
  }

  /** Returns the *class* of a tuple in each index: the prefix that it shares with tuples of the same indexed values. */
  classesOf(tx: TxView, tuple: ReadonlyArray<unknown>): ReadonlyArray<Key> {
    return classesOf(tuple, this.read(tx, tuple.length).masks)
  }

  private arity(arity: number): CachedArity {
    let cached = this.arities.get(arity)
    if (cached === undefined) {
      const prefix = this.masks + encodePart(arity)
      cached = {
        cells: new StableRange(rangeOf(prefix, readLimit)),
        kept: { prefix, masks: [0], cells: [], ready: [] }
      }
      if (this.arities.size >= maxArities) this.arities.clear()
      this.arities.set(arity, cached)
    }
    return cached
  }
}

/**
 * Whether the value of an index's cell is "ready" and not "building". Comparing the lengths is enough to tell them
 * apart.
 */
export const isReadyValue = (value: Value): boolean => value.size === readyValue.size

/** Returns whether the index of a mask can be used. */
export const isReadyIn = ({ masks, ready }: IndexedMasks, mask: number): boolean =>
  mask === 0 || ready[masks.indexOf(mask) - 1] === true

const masksIn = (cached: CachedArity, items: ReadonlyArray<Item>): IndexedMasks => {
  if (!isSame(cached.kept, items)) cached.kept = toIndexedMasks(items, cached.cells.range.start)
  return cached.kept
}

const isSame = ({ cells, ready }: IndexedMasks, items: ReadonlyArray<Item>): boolean => {
  if (items.length !== cells.length) return false
  for (let i = 0; i < items.length; i++) {
    if (items[i]!.key !== cells[i] || isReadyValue(items[i]!.value) !== ready[i]) return false
  }
  return true
}

const toIndexedMasks = (items: ReadonlyArray<Item>, prefix: Key): IndexedMasks => ({
  prefix,
  masks: [0, ...items.map(({ key }) => KeyDecode.decodePart(key, prefix.length).part as number)],
  cells: items.map(({ key }) => key),
  ready: items.map(({ value }) => isReadyValue(value))
})
