/**
 * The options that each call of a job queue takes. The compiler misses an extra field of an object that is no literal,
 * such as options that `add` and `repeat` share. The call would ignore that field, so it refuses it. Remote handles use
 * this, too.
 */
import { isObject } from "effect/Predicate"
import { invalidInput } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { JobChange, NewJob } from "./AddTypes.ts"
import type { DeclaredSchedule } from "./ScheduleTypes.ts"

type Group = Extract<NewJob<never>["group"], object>

const ofJob = ["name", "priority", "group", "timeout", "maxAttempts", "startWithin"] as const
const ofId = ["id", "onDuplicate", "maxWait", "uniqueFor"] as const

const names = {
  job: [...ofJob, ...ofId, "delay", "at", "children", "onChildFailure", "keepResult", "value"],
  schedule: [...ofJob, "start", "end", "overlap", "id", "times", "value"],
  change: ["at", "delay", "priority"],
  group: ["key", "concurrency", "rateLimit"],
  rateLimit: ["max", "per"]
} satisfies {
  job: Array<keyof NewJob<never>>
  schedule: Array<keyof DeclaredSchedule<never>>
  change: Array<keyof JobChange>
  group: Array<keyof Group>
  rateLimit: Array<keyof NonNullable<Group["rateLimit"]>>
}

/** Returns the error for an option that the subject does not have, also inside its `group`, if there is one. */
export const unknownOption = (subject: keyof typeof names, options: object): StoreError | undefined => {
  const known: ReadonlyArray<string> = names[subject]
  for (const name in options) {
    const value: unknown = Reflect.get(options, name)
    if (!known.includes(name) && value !== undefined)
      return invalidInput(`A ${subject} has no option \`${name}\`. Nothing was done. It has ${known.join(", ")}`)
    const inner = (name === "group" || name === "rateLimit") && isObject(value) ? unknownOption(name, value) : undefined
    if (inner !== undefined) return inner
  }
  return undefined
}

/** Throws the error of `unknownOption`. */
export const checkOptionNames = (subject: keyof typeof names, options: object): void => {
  const error = unknownOption(subject, options)
  if (error !== undefined) throw error
}
