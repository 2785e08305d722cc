/** Lets the compiler refuse an unknown option in words. Effect's `NoExcessProperties` only says that it is not `never`. */

/** The options `T`, for a function that infers the type `O` of what it is given. */
export type KnownOptions<T, O> = T & {
  readonly [N in Exclude<keyof O, keyof T>]: N extends "schedule" | "retries" | "times"
    ? `There is no option ${N}. Pass a Schedule as retry`
    : `There is no option ${N & string}`
}
