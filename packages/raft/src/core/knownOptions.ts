/**
 * Refuses unknown options, and fills in defaults. The file of the same name in `@weft/domain` explains the check. Neither
 * package may import the other.
 */

/** Checks at compile time that `N` has exactly the keys of `T`, also in nested objects. */
type NamesOf<T, N> = { readonly [K in keyof T & string]: unknown } & {
  readonly [K in keyof N]: K extends keyof T
    ? N[K] extends object
      ? NamesOf<Extract<T[K], object>, N[K]>
      : unknown
    : never
}

/** The options that must be booleans. A string from the environment, such as "false", would otherwise count as true. */
const booleanOptions = [
  "acceptRecomputedState",
  "allowIncomplete",
  "announceCommits",
  "dryRun",
  "mutual",
  "observer",
  "stepped",
  "trusted"
]

const check = (subject: string, options: object | undefined, names: object, path: string): void => {
  for (const [name, value] of Object.entries(options ?? {})) {
    if (value !== undefined && !Object.hasOwn(names, name)) {
      const valid = Object.keys(names).toSorted().join(", ")
      throw new RangeError(`${subject} has no option \`${path}${name}\`. Valid options: ${valid}`)
    }
    if (value !== undefined && booleanOptions.includes(name) && typeof value !== "boolean")
      throw new RangeError(`${subject} expects \`${path}${name}\` to be true or false`)
    const inner: unknown = Reflect.get(names, name)
    if (typeof inner === "object" && typeof value === "object") check(subject, value, inner!, `${path}${name}.`)
  }
}

/**
 * Throws `RangeError` for an option that is not among the keys of `names`, or a boolean option with a value of another
 * type.
 */
export const checkOptionNames = <T extends object, N extends object>(
  subject: string,
  options: T | undefined,
  names: N & NoInfer<NamesOf<T, N>>
): void => check(subject, options, names, "")

/** Some of the settings `T`. One that is `undefined` counts as left out. */
export type Optional<T> = { readonly [K in keyof T]?: T[K] | undefined }

export const withDefaults = <T extends object>(defaults: T, given: NoInfer<Optional<T>> = {}): T => ({
  ...defaults,
  ...Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined))
})
