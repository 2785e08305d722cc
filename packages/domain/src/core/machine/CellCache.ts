/**
 * Caches cells (a key's value with its version) in a limited amount of memory, and also which keys have no cell.
 *
 * The cache has two generations. When the young one is full, it replaces the old one. So adding and evicting take
 * constant time, and no frequently used key is deleted from a map, which V8 handles slowly.
 */
import type { Cell } from "../commits/Commit.ts"
import type { Key } from "../keys/Key.ts"

/** Estimated memory of an entry besides its key and value, in bytes. */
const entryBytes = 200

/** `evict` copies at most so many cells for each of its keys. */
const maxCopiedPerKey = 32

const bytesOf = (key: Key, cell: Cell | undefined): number => entryBytes + key.length + (cell?.value.memoryBytes ?? 0)

export class CellCache<C extends Cell = Cell> {
  private young = new Map<Key, C | undefined>()
  private old = new Map<Key, C | undefined>()
  private youngBytes = 0
  private readonly generationBytes: number

  constructor(maxBytes: number) {
    this.generationBytes = maxBytes / 2
  }

  has(key: Key): boolean {
    return this.young.has(key) || this.old.has(key)
  }

  get(key: Key): C | undefined {
    const young = this.young.get(key)
    if (young !== undefined || !this.old.has(key) || this.young.has(key)) return young
    const cell = this.old.get(key)
    this.set(key, cell)
    return cell
  }

  set(key: Key, cell: C | undefined): void {
    if (this.youngBytes > this.generationBytes) {
      this.old = this.young
      this.young = new Map()
      this.youngBytes = 0
    }
    const { young } = this
    const { size } = young
    const replaced = young.get(key)
    young.set(key, cell)
    this.youngBytes += bytesOf(key, cell) - (young.size === size ? bytesOf(key, replaced) : 0)
  }

  evict(keys: ReadonlyArray<Key>): void {
    const { old, young } = this
    for (const key of keys) {
      const cell = young.get(key)
      if (young.delete(key)) this.youngBytes -= bytesOf(key, cell)
      old.delete(key)
    }
    // V8 links each outgrown table of a map to the next. Once one is in the old generation, all later ones get there, with
    // their evicted cells. A copy ends that chain.
    if (young.size <= maxCopiedPerKey * keys.length) this.young = new Map(young)
  }

  clear(): void {
    this.young = new Map()
    this.old = new Map()
    this.youngBytes = 0
  }
}
