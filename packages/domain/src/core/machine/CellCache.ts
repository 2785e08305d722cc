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

/**
 * `evict` copies the young map only if that has at most this many cells for each evicted key, which bounds the cost.
 */
const maxCopiedPerKey = 32

const bytesOf = (key: Key, cell: Cell | undefined): number => entryBytes + key.length + (cell?.value.memoryBytes ?? 0)

export class CellCache<C extends Cell = Cell> {
  private young = new Map<Key, C | undefined>()
  private old = new Map<Key, C | undefined>()
  private youngBytes = 0
  private oldBytes = 0
  private generationBytes: number

  constructor(maxBytes: number) {
    this.generationBytes = maxBytes / 2
  }

  /** The estimated memory of all cells. A cell that is in both generations counts twice. */
  get bytes(): number {
    return this.youngBytes + this.oldBytes
  }

  /** Changes the limit, and drops the generations that no longer fit. */
  resize(maxBytes: number): void {
    this.generationBytes = maxBytes / 2
    while (this.bytes > maxBytes) this.beginGeneration()
  }

  private beginGeneration(): void {
    this.old = this.young
    this.oldBytes = this.youngBytes
    this.young = new Map()
    this.youngBytes = 0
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

  /** Like `get`, but the cell stays in its generation. */
  peek(key: Key): C | undefined {
    return this.young.has(key) ? this.young.get(key) : this.old.get(key)
  }

  /** Removes a cell, and returns it. */
  take(key: Key): C | undefined {
    const young = this.young.get(key)
    const old = this.old.get(key)
    if (this.old.delete(key)) this.oldBytes -= bytesOf(key, old)
    if (!this.young.delete(key)) return old
    this.youngBytes -= bytesOf(key, young)
    return young
  }

  set(key: Key, cell: C | undefined): void {
    if (this.youngBytes > this.generationBytes) this.beginGeneration()
    const { young } = this
    const { size } = young
    const replaced = young.get(key)
    young.set(key, cell)
    this.youngBytes += bytesOf(key, cell) - (young.size === size ? bytesOf(key, replaced) : 0)
  }

  evict(keys: ReadonlyArray<Key>): void {
    const { young } = this
    for (const key of keys) this.take(key)
    // When a `Map` is resized, V8 links its old hash table to the new one. Once one of these tables is in the old
    // generation of V8's heap, the link keeps all later ones alive until a full collection, with the evicted cells in
    // them. Copying the map ends that chain.
    if (young.size <= maxCopiedPerKey * keys.length) this.young = new Map(young)
  }

  clear(): void {
    this.young = new Map()
    this.old = new Map()
    this.youngBytes = this.oldBytes = 0
  }
}
