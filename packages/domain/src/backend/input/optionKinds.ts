/**
 * The kinds of values that options take, for `knownOptions.ts`. An option's name has one meaning in all of Weft, so one
 * table serves all functions. It lists the options that are not already validated by a conversion when they are
 * declared. Without a check, `retry: { times: 3 }` would fail only at the first conflict, and `force: "false"` would
 * count as true.
 */
import * as Predicate from "effect/Predicate"
import * as Schedule from "effect/Schedule"
import { signedMillis } from "./durations.ts"

interface OptionKind {
  /** Completes "expects `name` to be". */
  readonly description: string
  readonly includes: (value: any) => boolean
}

const kind = (description: string, includes: OptionKind["includes"], names: string) =>
  names.split(" ").map((name) => [name, { description, includes }] as const)

export const optionKinds: ReadonlyMap<string, OptionKind> = new Map([
  ...kind(
    "true or false",
    Predicate.isBoolean,
    "ahead allowAnyone allowLoss audit dryRun escalate force ordered rawStore readOnly readyWithoutStore replace reverse skipBackoff skipPermissions traces values"
  ),
  ...kind('true, false or "perPartition"', (value) => Predicate.isBoolean(value) || value === "perPartition", "unique"),
  ...kind("a string", Predicate.isString, "label owner"),
  ...kind(
    "a function",
    Predicate.isFunction,
    "authenticate authorize equivalence of onDead onIndexProgress onProgress run sum transact up"
  ),
  ...kind(
    "an array",
    Array.isArray,
    "argv checkpointMigrations errorMigrations leave migrations origins ranges resultMigrations resumeAt"
  ),
  ...kind("an object", (value) => typeof value === "object", "indexes limits predicates rateLimit totals"),
  ...kind(
    "the name of a header, or a number of hops from 1",
    (value) => (Predicate.isString(value) ? /^[a-z][\w-]*$/i.test(value) : Number.isInteger(value) && value > 0),
    "proxy"
  ),
  ...kind("a Schema", Predicate.hasProperty("ast"), "success tuple"),
  ...kind("Store, or a class from Store.named", Predicate.hasProperty("key"), "store"),
  ...kind(
    "a Schedule, such as Schedule.recurs(3)",
    (value) => Schedule.isSchedule(value) || Predicate.isFunction(value),
    "retry"
  ),
  // A number may be computed for one call. If it is NaN, that call fails with a typed error.
  ...kind("a duration", (value) => Predicate.isNumber(value) || !Number.isNaN(signedMillis(value)), "timeout")
])
