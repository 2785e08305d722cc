/** The type of a store that wraps another one, member by member. */
import type { Backend } from "./Backend.ts"

/**
 * A `Backend` in which the optional members are required, too. A wrapper that drops one sets it to `undefined`, and a
 * new member of `Backend` is a type error until each wrapper has decided on it.
 */
export type Wrapper = { readonly [K in keyof Required<Backend["Service"]>]: Backend["Service"][K] }
