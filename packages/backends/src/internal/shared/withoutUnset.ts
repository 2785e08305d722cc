/** Prepares settings for their Schemas, which take a missing setting but not `undefined`. */
import * as Predicate from "effect/Predicate"

const isGroup = (value: unknown): value is object =>
  Predicate.isObject(value) && Object.getPrototypeOf(value) === Object.prototype

/** Leaves out the settings that are `undefined`, also in groups, so that they get their defaults. */
export const withoutUnset = (settings: object): object => {
  const defined = Object.entries(settings).filter(([, value]) => value !== undefined)
  return Object.fromEntries(defined.map(([name, value]) => [name, isGroup(value) ? withoutUnset(value) : value]))
}
