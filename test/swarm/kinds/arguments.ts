/**
 * The arguments that rows have in common.
 *
 * Each value is written only once, and looks like `<123>`. An update appends such a value to the old one. So a result
 * shows which calls have made it, and the store's log shows which commit belongs to which call.
 */
import { Prng } from "../../../packages/domain/testing/Prng.ts"
import { someOf } from "../../ownWrites/subject.ts"
import { type Key, type Schemas, textOf, type Value } from "./schemas.ts"

/** The random numbers of one plan. */
export class Dice extends Prng {
  /** With few keys, operations meet. With many, they reach limits. */
  readonly keys = this.pick([2, 4, 4, 8, 24])
  readonly hasExpiry = this.chance(0.3)
  private lastNumber = 99

  /** Returns a number that the plan does not have yet. */
  fresh(): number {
    return ++this.lastNumber
  }

  times<A>(min: number, max: number, make: (index: number) => A): Array<A> {
    return Array.from({ length: this.between(min, max) }, (_, index) => make(index))
  }

  subset<const A>(all: ReadonlyArray<A>, chance = 0.5): Array<A> {
    return all.filter(() => this.chance(chance))
  }
}

export interface Argument<Drawn, Passed = Drawn> {
  /** Returns JSON, which the plan keeps and the model gets. */
  readonly draw: (dice: Dice) => Drawn
  /** Turns that into what Weft gets. */
  readonly pass: (drawn: Drawn, schemas: Schemas) => Passed
}

/** An argument that is the same for Weft and for the model. */
export const plain = <A>(draw: (dice: Dice) => A): Argument<A> => ({ draw, pass: (drawn) => drawn })

export const between = (min: number, max: number) => plain((dice) => dice.between(min, max))
export const oneOf = <const A>(...choices: Array<A>) => plain((dice) => dice.pick(choices))
export const small = between(0, 3)

export const key: Argument<number, Key> = {
  draw: (dice) => dice.below(dice.keys),
  pass: (number, { makeKey }) => makeKey(number)
}

export const value: Argument<string, Value> = {
  draw: (dice) => `<${dice.fresh()}>`,
  pass: (text, { makeValue }) => makeValue(text)
}

/** A value inside a document or a tuple. */
export const field: Argument<string, Value> = { draw: value.draw, pass: (text, { makeField }) => makeField(text) }

/** Weft gets a function that appends the suffix to a value. */
export const suffix: Argument<string, (old?: Value) => Value> = {
  draw: value.draw,
  pass:
    (text, { makeValue }) =>
    (old = "") =>
      makeValue(textOf(old) + text)
}

/** Finds the drawn values in a string. Those of the copies of a call begin with a letter. */
export const valuesIn = (text: string): ReadonlyArray<string> => text.match(/<[a-z]?\d{3,}>/g) ?? []

/** A number that depends on the whole string. */
export const checksum = (text: string): number => {
  let sum = 0
  for (let i = 0; i < text.length; i++) sum = (sum * 31 + text.charCodeAt(i)) % 1009
  return sum
}

/** Without `max`, the list is sometimes as long as there are keys. */
export const several = <A, B>(item: Argument<A, B>, max?: number): Argument<Array<A>, Array<B>> => ({
  draw: (dice) => dice.times(1, max ?? (dice.chance(0.3) ? dice.keys : 3), () => item.draw(dice)),
  pass: (items, schemas) => items.map((each) => item.pass(each, schemas))
})

export const pair = <A, B, C, D>(first: Argument<A, B>, second: Argument<C, D>): Argument<[A, C], [B, D]> => ({
  draw: (dice) => [first.draw(dice), second.draw(dice)],
  pass: ([a, c], schemas) => [first.pass(a, schemas), second.pass(c, schemas)]
})

/** A time that no run reaches. */
export const dayMillis = 86_400_000

export interface Lifetime {
  readonly timeToLive?: number
}

export const lifetime = plain((dice): Lifetime =>
  dice.hasExpiry ? someOf(dice, { timeToLive: dice.pick([8, 30, 120, 1_000, dayMillis]) }, 0.4) : {}
)

export const forever = plain((): Lifetime => ({}))

export interface Bounds<K = number> {
  readonly from?: K
  readonly after?: K
  readonly through?: K
  readonly until?: K
}

export interface Range<K = number> extends Bounds<K> {
  readonly reverse?: boolean
  readonly offset?: number
  readonly limit?: number
}

export const boundsOf = <K>(bound: Argument<number, K>): Argument<Bounds, Bounds<K>> => ({
  draw: (dice) => {
    const ends = [bound.draw(dice), bound.draw(dice)]
    const lower = { [dice.pick(["from", "from", "after"])]: Math.min(...ends) }
    const upper = { [dice.pick(["through", "through", "until"])]: Math.max(...ends) }
    return dice.pick([lower, upper, { ...lower, ...upper }])
  },
  pass: (bounds, schemas) =>
    Object.fromEntries(Object.entries(bounds).map(([name, at]) => [name, bound.pass(at, schemas)]))
})

export const rangeOf = <K>(bound: Argument<number, K>): Argument<Range, Range<K>> => ({
  draw: (dice) => ({
    ...(dice.chance(0.4) && boundsOf(bound).draw(dice)),
    ...someOf(dice, { reverse: true, limit: dice.between(1, 4) }, 0.4),
    ...someOf(dice, { offset: 1 }, 0.1)
  }),
  pass: ({ limit, offset, reverse, ...bounds }, schemas) => ({
    ...boundsOf(bound).pass(bounds, schemas),
    ...(limit !== undefined && { limit }),
    ...(offset !== undefined && { offset }),
    ...(reverse !== undefined && { reverse })
  })
})
