/**
 * Types that compute which services a transaction needs from outside. They also make the compiler refuse a collection
 * of another store.
 */
import type { Transaction } from "./Transaction.ts"

/**
 * The services of a transaction's body, without the transaction and its store. The key of another store becomes
 * `StoreMismatch`.
 */
export type Needs<R, Id> = R extends Transaction | Id
  ? never
  : R extends { readonly key: `@weft/Store/${string}` }
    ? StoreMismatch<R>
    : R

/**
 * The type of a missing service if a transaction uses a collection of another store. Nothing provides it, so the
 * program does not compile.
 */
export interface StoreMismatch<out Other> {
  readonly "a transaction has one store; this collection belongs to": Other
}
