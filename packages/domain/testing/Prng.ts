/**
 * Seeded random numbers for tests: fast, and the same on every machine. The generator is sfc32, seeded by splitmix32. A
 * test prints its seed, and `WEFT_SEED=n` replays it.
 */
import { isFullScale } from "./scale.ts"

/** A stream of pseudo-random numbers. Two streams with the same seed give the same numbers. */
export class Prng {
  /** The seed. Print it when a test fails. */
  readonly seed: number
  private a: number
  private b: number
  private c: number
  private d: number

  constructor(seed: number) {
    this.seed = seed >>> 0
    let s = this.seed
    const split = () => {
      s = (s + 0x9e3779b9) | 0
      let t = s ^ (s >>> 16)
      t = Math.imul(t, 0x21f0aaad)
      t ^= t >>> 15
      t = Math.imul(t, 0x735a2d97)
      return t ^ (t >>> 15)
    }
    this.a = split()
    this.b = split()
    this.c = split()
    this.d = split()
  }

  /** An integer from 0 to 2^32 - 1. */
  uint32(): number {
    const t = (((this.a + this.b) | 0) + this.d) | 0
    this.d = (this.d + 1) | 0
    this.a = this.b ^ (this.b >>> 9)
    this.b = (this.c + (this.c << 3)) | 0
    this.c = (this.c << 21) | (this.c >>> 11)
    this.c = (this.c + t) | 0
    return t >>> 0
  }

  /** A number from 0 (inclusive) to 1 (exclusive). */
  unit(): number {
    return this.uint32() / 2 ** 32
  }

  /** An integer from 0 to `count - 1`. */
  below(count: number): number {
    return Math.floor(this.unit() * count)
  }

  /** An integer from `low` to `high`, both inclusive. */
  between(low: number, high: number): number {
    return low + this.below(high - low + 1)
  }

  /** Returns true with the given probability, from 0 to 1. */
  chance(probability: number): boolean {
    return this.unit() < probability
  }

  /** Returns one of the items. Throws `RangeError` if there is none. */
  pick<A>(items: ReadonlyArray<A>): A {
    if (items.length === 0) throw new RangeError("cannot pick from an empty array")
    return items[this.below(items.length)]!
  }

  /** A new array with the items in random order. */
  shuffle<A>(items: ReadonlyArray<A>): Array<A> {
    const out = items.slice()
    for (let i = out.length - 1; i > 0; i--) {
      const j = this.below(i + 1)
      const t = out[i]!
      out[i] = out[j]!
      out[j] = t
    }
    return out
  }

  /** Returns an independent stream, derived from this one. Draws from one do not affect the other. */
  fork(): Prng {
    return new Prng(this.uint32())
  }
}

/** Creates a stream from a seed. */
export const make = (seed: number): Prng => new Prng(seed)

/**
 * The seed of a test: `WEFT_SEED`, or else 1, so that no run fails by chance. With `WEFT_SCALE=full`, a new one in each
 * run.
 */
export const chooseSeed = (): number =>
  Number(process.env["WEFT_SEED"] ?? (isFullScale ? Math.floor(Math.random() * 2 ** 31) : 1))
