/** A collection under test, a plain JavaScript model of it, and the reads and writes that a history draws for both. */
import type * as Effect from "effect/Effect"
import type { Store } from "../../../src/index.ts"
import type { Step } from "../collections/subjects/Subject.ts"
import type { Prng } from "../../../testing/Prng.ts"

export type Run<A = unknown> = Effect.Effect<A, unknown, Store>

export interface Write<M> extends Step<M> {
  /** Only for a write that may take two commits outside a transaction: what the first one does to the model. */
  readonly halfway?: (model: M) => void
}

export interface Subject<M = any> {
  readonly name: string
  readonly empty: M
  /** The first write. It stores enough data for later writes to change or remove. */
  readonly fill: (random: Prng) => Write<M>
  /** Returns one read of each kind. A read of many steps may run `pause` between two of them. */
  readonly reads: (random: Prng, pause: Effect.Effect<void>) => ReadonlyArray<Step<M>>
  /** Returns one write of each kind. None of them waits if it runs `maxCopies` times on `model`. */
  readonly writes: (random: Prng, model: M) => ReadonlyArray<Write<M>>
}

/** How many copies of one write may run concurrently. They are all alike, so the model needs no order for them. */
export const maxCopies = 3

export const step = <M>(text: string, effect: Run, model: Step<M>["model"]): Step<M> => ({ text, effect, model })

/**
 * The models count time in periods of this length. All calls run in the first half of a period, and what expires does
 * so in the second half. So no result depends on the speed of the machine.
 */
export const periodMillis = 600_000

/** Draws a time to live, and returns it with the first period in which an entry that is written `now` has expired. */
export const drawLifetime = (random: Prng) => {
  const periods = random.pick([0, 0, 1, 2])
  return { periods, timeToLive: (periods + 0.5) * periodMillis, expiry: (now: number) => now + periods + 1 }
}

export const numbers = (length: number): Array<number> => Array.from({ length }, (_, i) => i)

/** A range of integers. */
export interface Range {
  readonly from?: number
  readonly until?: number
  readonly limit?: number
  readonly reverse?: boolean
}

export const drawBounds = (random: Prng, keys: number) => {
  const from = random.below(keys)
  return { from, until: from + random.between(1, keys / 2) }
}

export const drawRange = (random: Prng, keys: number): Range => {
  const { from, until } = drawBounds(random, keys)
  return {
    ...random.pick([{}, { from }, { until }, { from, until }]),
    ...(random.chance(0.8) && { limit: random.between(1, 12) }),
    reverse: random.chance(0.5)
  }
}

/** Returns the items in a range. They are sorted by `keyOf`, and keep their order among equal keys. */
export const inRange = <A>(items: ReadonlyArray<A>, keyOf: (item: A) => number, range: Range): Array<A> => {
  const { from = -Infinity, limit, reverse, until = Infinity } = range
  const found = items.filter((item) => keyOf(item) >= from && keyOf(item) < until).sort((a, b) => keyOf(a) - keyOf(b))
  return (reverse === true ? found.reverse() : found).slice(0, limit)
}
