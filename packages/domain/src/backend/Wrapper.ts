/** The type of a store that wraps another one, member by member. */
import type { Backend } from "./Backend.ts"

/**
 * A store that names each optional member, too. A wrapper that drops one says `undefined`, and a new member of `Backend`
 * is a type error until each wrapper has decided on it.
 */
export type Wrapper = { readonly [K in keyof Required<Backend["Service"]>]: Backend["Service"][K] }
