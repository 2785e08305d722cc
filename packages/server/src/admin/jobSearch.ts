/** Turns what a person searches for into a filter of jobs. Listing and changing use the same one. Pure. */
import * as Predicate from "effect/Predicate"
import type * as Schema from "effect/Schema"
import { isMask } from "@weft/domain/core/values/Secrets"
import type { JobList, JobSearch } from "../protocol/operators/AdminAnswers.ts"
import type { EntryOf } from "./Viewer.ts"

const isNested = (json: unknown): json is Readonly<Record<string, unknown>> => Predicate.isObjectOrArray(json)

/** A hidden secret contains nothing. Otherwise a search for "act" would select every job that has one. */
const contains = (json: unknown, text: string): boolean =>
  isNested(json)
    ? !isMask(json) && Object.values(json).some((each) => contains(each, text))
    : String(json).includes(text)

/** An array has the field if one of its items does. */
const hasField = (json: unknown, path: ReadonlyArray<string>, text: string): boolean => {
  if (Array.isArray(json)) return json.some((each) => hasField(each, path, text))
  const [name, ...rest] = path
  if (name === undefined) return !isNested(json) && String(json) === text
  return isNested(json) && Object.hasOwn(json, name) && hasField(json[name], rest, text)
}

/**
 * Returns a test of values. `17` finds every value of which a string or a number contains that. `order.id=17` finds those
 * whose field is exactly that, and `=17` those that are.
 */
export const valueTest = (toJson: (value: unknown) => Schema.Json, text: string) => {
  const [, path, wanted] = /^([^=\s]*)=(.*)$/s.exec(text) ?? []
  const fields = path?.split(".").filter((name) => name !== "")
  return (value: unknown): boolean => {
    const json = toJson(value)
    // The text may also be a part of a URL, which has an equals sign of its own.
    return (fields !== undefined && hasField(json, fields, wanted!)) || (path !== "" && contains(json, text))
  }
}

export interface SomeJobs {
  readonly list: JobList
  readonly search?: JobSearch | undefined
}

export const isSearch = ({ search = {} }: SomeJobs): boolean => Object.keys(search).length > 0

export const filterOf = ({ toJson }: EntryOf<"DJobs">, { list, search = {} }: SomeJobs) => {
  const { error, group, name, value } = search
  const given = {
    ...(name !== undefined && { name }),
    ...(group !== undefined && { group }),
    ...(error !== undefined && { error }),
    ...(value !== undefined && { where: valueTest(toJson, value) })
  }
  if (list === "failing") return { state: "delayed", error: true, ...given } as const
  if (list !== "planned") return { state: list, ...given }
  // No planned job has an error.
  return { state: "delayed", ...given, error: false, ...(error !== undefined && { where: () => false }) } as const
}
