/**
 * Finds the keys that a file has twice. It keeps no key, only two hashes with 84 bits together, and the line. That takes
 * about 32 bytes for each key, outside the heap.
 */
import type { Key } from "../../core/keys/Key.ts"
import { murmur3 } from "../../core/keys/murmur3.ts"
import { longHashOf } from "../../data/collections/map/checks/dryBuild.ts"

/** A hash table with linear probing. The line 0 marks a free slot. */
export class SeenKeys {
  private hashes = new Float64Array(1024)
  private secondHashes = new Int32Array(1024)
  private lines = new Uint32Array(1024)
  private size = 0

  /** Records the line of a key, unless an earlier line has it. Returns that line. */
  add(key: Key, line: number): number | undefined {
    if (this.size > this.lines.length * 0.75) this.grow()
    return this.put(longHashOf(key), murmur3(`.${key}`) | 0, line)
  }

  private put(hash: number, secondHash: number, line: number): number | undefined {
    const { hashes, lines, secondHashes } = this
    const mask = lines.length - 1
    let slot = secondHash & mask
    for (; lines[slot] !== 0; slot = (slot + 1) & mask)
      if (secondHashes[slot] === secondHash && hashes[slot] === hash) return lines[slot]
    hashes[slot] = hash
    secondHashes[slot] = secondHash
    lines[slot] = line
    this.size++
    return undefined
  }

  private grow(): void {
    const { hashes, lines, secondHashes } = this
    this.hashes = new Float64Array(2 * lines.length)
    this.secondHashes = new Int32Array(2 * lines.length)
    this.lines = new Uint32Array(2 * lines.length)
    this.size = 0
    for (let i = 0; i < lines.length; i++) if (lines[i] !== 0) this.put(hashes[i]!, secondHashes[i]!, lines[i]!)
  }
}
