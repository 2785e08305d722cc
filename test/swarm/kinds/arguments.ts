/**
 * Generators of the arguments that the rows of the swarm's model (`Kind.ts`) have in common.
 *
 * Each value is written only once, and looks like `<123>`. An update appends such a value to the old one. So a result
 * shows which calls have made it, and the store's log shows which commit belongs to which call.
 */
import { Prng } from "../../../packages/domain/testing/Prng.ts"
import { someOf } from "../../ownWrites/subject.ts"
import { type Key, type Schemas, textOf, type Value } from "./schemas.ts"

/** The data that a busy process mostly uses. */
export interface Home {
  readonly on: string
  readonly keys: ReadonlyArray<number>
  /** The chance that an operation may use any collection, and that an argument may be any key. */
  readonly strayChance: number
}

/** The random numbers of one plan. */
export class Dice extends Prng {
  /** With few keys, operations collide. With many, they reach limits. */
  readonly keys = this.pick([2, 4, 4, 8, 24])
  readonly hasExpiry = this.chance(0.4)
  /** Whether the Schema of the values has `null`. That value is not unique. */
  readonly hasNulls = this.chance(0.12)
  private lastNumber = 99
  private home: Home | undefined

  /** Draws operations that mostly stay in `home`. */
  within<A>(home: Home, draw: () => A): A {
    this.home = home
    const drawn = draw()
    this.home = undefined
    return drawn
  }

  /** Returns the home in which the next choice must stay, if there is one. */
  confinement(): Home | undefined {
    return this.home === undefined || this.chance(this.home.strayChance) ? undefined : this.home
  }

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
  draw: (dice) => {
    const home = dice.confinement()
    return home === undefined ? dice.below(dice.keys) : dice.pick(home.keys)
  },
  pass: (number, { makeKey }) => makeKey(number)
}

export const value: Argument<string, Value> = {
  draw: (dice) => `<${dice.fresh()}>`,
  pass: (text, { makeValue }) => makeValue(text)
}

/** For kinds whose model can do without unique values. */
export const valueOrNull: typeof value = {
  ...value,
  draw: (dice) => (dice.hasNulls && dice.chance(0.4) ? "" : value.draw(dice))
}

/** Matches no Schema of values or keys. */
export const invalid: any = Symbol("invalid")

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

/** Finds the drawn values in a string. The values of a duplicated call begin with a letter. */
export const valuesIn = (text: string): ReadonlyArray<string> => text.match(/<[a-z]?\d{3,}>/g) ?? []

/** Without `max`, the list is sometimes as long as there are keys. */
export const several = <A, B>(item: Argument<A, B>, max?: number): Argument<Array<A>, Array<B>> => ({
  draw: (dice) =>
    dice.times(dice.chance(0.1) ? 0 : 1, max ?? (dice.chance(0.3) ? dice.keys : 3), () => item.draw(dice)),
  pass: (items, schemas) => items.map((each) => item.pass(each, schemas))
})

export const pair = <A, B, C, D>(first: Argument<A, B>, second: Argument<C, D>): Argument<[A, C], [B, D]> => ({
  draw: (dice) => [first.draw(dice), second.draw(dice)],
  pass: ([a, c], schemas) => [first.pass(a, schemas), second.pass(c, schemas)]
})

/** A time that no run reaches. */
export const dayMillis = 86_400_000

export interface Lifetime {
  readonly timeToLive?: number | "Infinity" | undefined
}

const timesToLive = [0, 8, 8, 30, 30, 120, 1_000, dayMillis, "Infinity"] as const

export const mortal = plain((dice): Lifetime => someOf(dice, { timeToLive: dice.pick(timesToLive) }, 0.5))

export const lifetime = plain((dice): Lifetime => (dice.hasExpiry ? mortal.draw(dice) : {}))

export const forever = plain((): Lifetime => ({}))

export interface Bounds<K = number> {
  readonly equals?: K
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
    // Bounds may also repeat or contradict each other.
    const extra = { [dice.pick(["equals", "equals", "from", "after", "through", "until"])]: bound.draw(dice) }
    const usual = dice.pick([lower, upper, { ...lower, ...upper }])
    return dice.chance(0.8) ? usual : { ...dice.pick([{}, usual]), ...extra }
  },
  pass: (bounds, schemas) =>
    Object.fromEntries(Object.entries(bounds).map(([name, at]) => [name, bound.pass(at, schemas)]))
})

export const rangeOf = <K>(bound: Argument<number, K>): Argument<Range, Range<K>> => ({
  draw: (dice) => ({
    ...(dice.chance(0.5) && boundsOf(bound).draw(dice)),
    ...someOf(dice, { reverse: true, limit: dice.pick([0, 1, 1, 2, 2, 3, 5]) }, 0.4),
    ...someOf(dice, { offset: dice.pick([0, 1, 1, 2, 3]) }, 0.2)
  }),
  pass: ({ limit, offset, reverse, ...bounds }, schemas) => ({
    ...boundsOf(bound).pass(bounds, schemas),
    ...(limit !== undefined && { limit }),
    ...(offset !== undefined && { offset }),
    ...(reverse !== undefined && { reverse })
  })
})
