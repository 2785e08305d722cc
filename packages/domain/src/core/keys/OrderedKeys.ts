/**
 * An ordered map from keys to values. It consists of sorted blocks of up to 64 keys, or up to 256 if there are many
 * keys.
 *
 * Invariants: No block is empty. Keys rise within a block and from block to block. `keys[i]` belongs to `values[i]`.
 *
 * Cost: O(log n) for a search. An insertion or removal moves at most one block. Both take 0.1 µs at 10 keys, 0.5 µs at
 * 10,000 and 1 µs at 100,000, in random order. A balanced tree was three times as slow, and one flat array a hundred
 * times.
 */
import type { Key } from "./Key.ts"

const minBlockKeys = 64
const maxBlockKeys = 256

/** Size at which a block is split. Small blocks are cheap to change. Larger ones keep the number of blocks low. */
const maxBlockKeysOf = (size: number): number => Math.min(maxBlockKeys, Math.max(minBlockKeys, size >>> 10))

interface Block<A> {
  readonly keys: Array<Key>
  readonly values: Array<A>
}

/** A block and an index within it. After the last key, `block` is the number of blocks. */
interface Position {
  readonly block: number
  readonly index: number
}

export class OrderedKeys<A> {
  private readonly blocks: Array<Block<A>> = []
  size = 0

  /** Adds a key that is not in the map. */
  insert(key: Key, value: A): void {
    this.size++
    const { blocks } = this
    const max = maxBlockKeysOf(this.size)
    const at = this.blockOf(key)
    if (at < 0) {
      if (blocks.length === 0 || blocks[0]!.keys.length >= max) blocks.unshift({ keys: [key], values: [value] })
      else {
        blocks[0]!.keys.unshift(key)
        blocks[0]!.values.unshift(value)
      }
      return
    }
    const block = blocks[at]!
    const index = lowerBound(block.keys, key)
    const { length } = block.keys
    if (length < max) {
      insertAt(block.keys, index, key)
      insertAt(block.values, index, value)
    } else if (index === length) {
      blocks.splice(at + 1, 0, { keys: [key], values: [value] })
    } else {
      const half = length >>> 1
      blocks.splice(at + 1, 0, { keys: block.keys.splice(half), values: block.values.splice(half) })
      const into = index <= half ? block : blocks[at + 1]!
      into.keys.splice(index <= half ? index : index - half, 0, key)
      into.values.splice(index <= half ? index : index - half, 0, value)
    }
  }

  /** Removes a key. Returns `false` if it was not there. */
  remove(key: Key): boolean {
    const at = this.blockOf(key)
    if (at < 0) return false
    const block = this.blocks[at]!
    const index = lowerBound(block.keys, key)
    if (block.keys[index] !== key) return false
    this.size--
    if (block.keys.length === 1) {
      this.blocks.splice(at, 1)
    } else if (index === 0) {
      // Queues remove from the front, where `shift` is cheaper than `splice`.
      block.keys.shift()
      block.values.shift()
    } else {
      removeAt(block.keys, index)
      removeAt(block.values, index)
    }
    return true
  }

  get(key: Key): A | undefined {
    const at = this.blockOf(key)
    if (at < 0) return undefined
    const { keys, values } = this.blocks[at]!
    const index = lowerBound(keys, key)
    return keys[index] === key ? values[index] : undefined
  }

  /** Calls `visit` for each key of [start, end) in order, until it returns false. `visit` must not change the map. */
  forEach(start: Key, end: Key, visit: (value: A) => boolean): void {
    if (!(start < end)) return
    let { block, index } = this.positionOf(start)
    for (; block < this.blocks.length; block++, index = 0) {
      const { keys, values } = this.blocks[block]!
      const stop = keys[keys.length - 1]! < end ? keys.length : lowerBound(keys, end)
      for (; index < stop; index++) if (!visit(values[index]!)) return
      if (stop < keys.length) return
    }
  }

  /** The value of the first key of [start, end). */
  first(start: Key, end: Key): A | undefined {
    if (!(start < end)) return undefined
    const { block, index } = this.positionOf(start)
    const found = this.blocks[block]
    return found !== undefined && found.keys[index]! < end ? found.values[index] : undefined
  }

  /** The value of the last key below `key`. */
  before(key: Key): A | undefined {
    const { block, index } = this.positionOf(key)
    if (index > 0) return this.blocks[block]!.values[index - 1]
    return block > 0 ? this.blocks[block - 1]!.values.at(-1) : undefined
  }

  /** The value of the last key that is `key` or below. */
  atOrBefore(key: Key): A | undefined {
    const at = this.blockOf(key)
    if (at < 0) return undefined
    const { keys, values } = this.blocks[at]!
    const index = lowerBound(keys, key)
    return values[keys[index] === key ? index : index - 1]
  }

  /** Like `forEach`, in reverse order. */
  forEachReverse(start: Key, end: Key, visit: (value: A) => boolean): void {
    if (!(start < end)) return
    const last = this.positionOf(end)
    let index = last.index - 1
    for (let block = last.block; block >= 0; block--) {
      const found = this.blocks[block]
      if (found !== undefined) {
        if (index === Infinity) index = found.keys.length - 1
        for (; index >= 0; index--) {
          if (found.keys[index]! < start || !visit(found.values[index]!)) return
        }
      }
      index = Infinity
    }
  }

  /** Position of the first key that is `key` or above. */
  private positionOf(key: Key): Position {
    const at = this.blockOf(key)
    if (at < 0) return { block: 0, index: 0 }
    const index = lowerBound(this.blocks[at]!.keys, key)
    return index === this.blocks[at]!.keys.length ? { block: at + 1, index: 0 } : { block: at, index }
  }

  /** The last block whose first key is `key` or below, or -1. */
  private blockOf(key: Key): number {
    const { blocks } = this
    let low = 0
    let high = blocks.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if (blocks[middle]!.keys[0]! <= key) low = middle + 1
      else high = middle
    }
    return low - 1
  }
}

/**
 * Inserts a value at `index`. A loop is faster than `splice`, which allocates an array and leaves the compiled code.
 */
const insertAt = <A>(into: Array<A>, index: number, value: A): void => {
  into.push(value)
  for (let i = into.length - 1; i > index; i--) into[i] = into[i - 1]!
  into[index] = value
}

/** Removes the value at `index`. */
const removeAt = <A>(from: Array<A>, index: number): void => {
  for (let i = index + 1; i < from.length; i++) from[i - 1] = from[i]!
  from.pop()
}

/** Index of the first key that is `key` or above. */
const lowerBound = (keys: ReadonlyArray<Key>, key: Key): number => {
  let low = 0
  let high = keys.length
  while (low < high) {
    const middle = (low + high) >>> 1
    if (keys[middle]! < key) low = middle + 1
    else high = middle
  }
  return low
}
