/**
 * Refuses unknown options, and values of the wrong kind (`optionKinds.ts`). The compiler misses unknown options in an
 * object that is spread or shared, and Node runs TypeScript without the compiler. An ignored `uniqe: true` would store
 * duplicates.
 *
 * Each check takes the valid names as the keys of an object, such as `{ concurrency: true, rateLimit: { max: true } }`.
 * An inner object has the names of nested options. Other values don't matter, so an object of defaults works, too. The
 * call compiles only if these are exactly the names in the type of the options.
 */
import * as Effect from "effect/Effect"
import { invalidInput } from "../errors.ts"
import type { StoreError } from "../StoreError.ts"
import { optionKinds } from "./optionKinds.ts"

/**
 * The options `T`, for a function that infers the type `O` of what it is given. The compiler then refuses an unknown
 * option with a readable message, where Effect's `NoExcessProperties` only says that it is not `never`.
 */
export type KnownOptions<T, O> = T & {
  readonly [N in Exclude<keyof O, keyof T>]: N extends "schedule" | "retries" | "times"
    ? `There is no option ${N}. Pass a Schedule as retry`
    : `There is no option ${N & string}`
}

/** Accepts the object of names `N` only if it has exactly the keys of the options `T`. */
type NamesOf<T, N> = { readonly [K in keyof T & string]: unknown } & {
  readonly [K in keyof N]: K extends keyof T
    ? N[K] extends object
      ? NamesOf<Extract<T[K], object>, N[K]>
      : unknown
    : never
}

/** `subject` begins the message, such as "DMap.make". `advice` has a sentence for some of the unknown names. */
export type OptionCheck<Result> = <T extends object, N extends object>(
  subject: string,
  options: T | undefined,
  names: N & NoInfer<NamesOf<T, N>>,
  advice?: Advice
) => Result

type Advice = Readonly<Record<string, string>>

const validOptionsText = (names: object): string => `Valid options: ${Object.keys(names).toSorted().join(", ")}`

/**
 * A write may be passed as a callback, and then gets a second argument that is not its options. It ignores these
 * arguments: the index of `Effect.forEach(values, set.add)`, or the run, dead job or delivery of
 * `queue.process(set.add)`. Any other object would be read as options, so such a callback does not compile.
 *
 * The overload that takes this argument has `this: never`, so that the call `set.add(value, 5000)` does not match it.
 * It comes first, because the compiler explains a wrong call by the last overload. It intersects this type with
 * the options, so that an implementation needs only the other signature.
 */
export type CallbackArgument =
  | number
  | string
  | { readonly id: string; readonly attempts: number }
  | { readonly stamp: unknown; readonly deliveries: number }

/**
 * Whether a write or a remote function has received a `CallbackArgument`. `jobs.add` rejects those that are objects,
 * because the new job would take the ID of the old one.
 */
const isHandlerArgument = (options: object, names: object): boolean =>
  ("timeToLive" in names || "idempotencyKey" in names) &&
  (("id" in options && "attempts" in options) || ("stamp" in options && "deliveries" in options))

/** Describes the first invalid option. One that is `undefined` counts as left out. */
const findInvalidOption = (
  subject: string,
  options: unknown,
  names: object,
  advice?: Advice,
  path = ""
): string | undefined => {
  // `Effect.forEach(values, set.add)` passes an index instead of the options.
  if (typeof options !== "object" || options === null) return undefined
  for (const name in options) {
    const value: unknown = options[name as never]
    if (value === undefined) continue
    if (!Object.hasOwn(names, name)) {
      // A `BackendConfig` and an instance of a tagged class have a tag in addition to their options.
      if (name === "_tag" || isHandlerArgument(options, names)) continue
      return `${subject} has no option \`${path}${name}\`. ${advice?.[name] ?? validOptionsText(names)}`
    }
    const inner: unknown = names[name as never]
    const kind = optionKinds.get(name)
    // The `store` of a tenant or a partition has the options of that store.
    if (kind !== undefined && !kind.includes(value) && !(typeof inner === "object" && typeof value === "object"))
      return `${subject} expects \`${path}${name}\` to be ${kind.description}`
    if (typeof inner !== "object") continue
    const refusal = findInvalidOption(subject, value, inner!, undefined, `${path}${name}.`)
    if (refusal !== undefined) return refusal
  }
  return undefined
}

/** Throws `RangeError` for an invalid option of a constructor or a layer. */
export const checkOptions: OptionCheck<void> = (subject, options, names, advice) => {
  const refusal = findInvalidOption(subject, options, names, advice)
  if (refusal !== undefined) throw new RangeError(refusal)
}

/** As `checkOptions`, for what an API can declare. The `options` of such a declaration may also have `storeName`. */
export const checkDeclaration: OptionCheck<void> = (subject, options, names, advice) =>
  checkOptions<object, {}>(subject, options && { ...options, storeName: undefined }, names, advice)

const invalidCallError = (refusal: string): StoreError => invalidInput(`${refusal}. Nothing was done`)

/** Throws `StoreError` (`InvalidInput`) for an invalid option, inside an operation. */
export const checkCallOptions: OptionCheck<void> = (subject, options, names, advice) => {
  const refusal = findInvalidOption(subject, options, names, advice)
  if (refusal !== undefined) throw invalidCallError(refusal)
}

/** Fails with `StoreError` (`InvalidInput`) for an invalid option. */
export const requireKnownOptions: OptionCheck<Effect.Effect<void, StoreError>> = (subject, options, names, advice) => {
  const refusal = findInvalidOption(subject, options, names, advice)
  return refusal === undefined ? Effect.void : Effect.fail(invalidCallError(refusal))
}
