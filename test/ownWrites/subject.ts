/**
 * The types of the subjects in `collections.ts` and `work.ts`. A subject is a kind of collection, with generators of
 * random calls for the read-your-writes test.
 */
import type { Schema } from "effect"
import type { Prng } from "../../packages/domain/testing/Prng.ts"
import type { Step } from "../joins/rows.ts"

/** Draws the arguments of an operation, and calls it. */
export type Call<H> = (handle: H, random: Prng) => Step

export type Calls<H> = Record<string, Call<H>>

export type ValueSchema = Schema.Codec<number, unknown>

export interface Subject<H = any> {
  readonly name: string
  /** Makes the handle for one run of a program. `schema` is that of its values, and `Schema.Int` by default. */
  readonly make: (random: Prng, schema?: ValueSchema) => H
  /** The operations, by their interface. */
  readonly rows: Record<string, Calls<H>>
  /** The operations that add data. Programs have them more often, or the subject would be empty most of the time. */
  readonly fills: ReadonlyArray<string>
  /** Steps that run only before and after the transaction, such as a failed delivery. */
  readonly outside?: Calls<H>
  /** Runs just before the transaction, and keeps in the handle what a caller could know then, such as a version. */
  readonly prepare?: Call<H>
  /** Reads all data. */
  readonly read: (handle: H) => Step
  /** The operations that need something that exists only after the commit. No other may be refused. */
  readonly refuses?: ReadonlyArray<string>
}

export const subject = <H>(definition: Subject<H>): Subject => definition

/** Returns the operations of a subject with their full names, such as `DMap.get`. */
export const operationsOf = ({ rows }: Subject) =>
  Object.entries(rows).flatMap(([owner, calls]) =>
    Object.entries(calls).map(([member, call]) => ({ name: `${owner}.${member}`, member, call }))
  )

/** There are few keys and values, so that operations often touch the same data. */
export const small = (random: Prng): number => random.below(4)

export const several = (random: Prng): Array<number> => Array.from({ length: small(random) }, () => small(random))

/** Returns some of the options. */
export const someOf = <const O extends object>(random: Prng, options: O, chance = 0.3): Partial<O> =>
  Object.fromEntries(Object.entries(options).filter(() => random.chance(chance))) as Partial<O>

/** In milliseconds. Programs sleep for whole seconds, so nothing is due just when a step runs. */
export const duration = (random: Prng): number => random.pick([500, 1_500, 3_600_000])

export const expiry = (random: Prng) => someOf(random, { timeToLive: duration(random) })
