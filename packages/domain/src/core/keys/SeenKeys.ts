/**
 * Finds the keys that a file has twice. It keeps no key, only two hashes with 84 bits together, and the line. That takes
 * about 32 bytes for each key, outside the heap.
 */
import type { Key } from "./Key.ts"

const mix = (hash: number, factor: number): number => {
  const product = Math.imul(hash, factor)
  return product ^ (product >>> 15)
}

/** A hash table with linear probing. The line 0 marks a free slot. */
export class SeenKeys {
  private hashes = new Float64Array(1024)
  private secondHashes = new Int32Array(1024)
  private lines = new Uint32Array(1024)
  private size = 0

  /** Records the line of a key, unless an earlier line has it. Returns that line. */
  add(key: Key, line: number): number | undefined {
    if (this.size > this.lines.length * 0.75) this.grow()
    // Three multiplicative hashes in one pass. `murmur3` would encode the key for each.
    let a = key.length
    let b = a
    let c = a
    for (let i = 0; i < key.length; i++) {
      const byte = key.charCodeAt(i)
      a = mix(a ^ byte, 0x85ebca6b)
      b = mix(b ^ byte, 0xc2b2ae35)
      c = mix(c ^ byte, 0x9e3779b1)
    }
    return this.put((a >>> 0) * 2 ** 20 + (b >>> 12), mix(c, 0x85ebca6b), line)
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
