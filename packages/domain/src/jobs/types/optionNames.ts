/**
 * The options that each call of a job queue takes. The compiler misses an extra field of an object that is no literal,
 * such as options that `add` and `repeat` share. The call would ignore that field, so it refuses it. Remote handles use
 * this, too.
 */
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { JobChange, NewJob } from "./AddTypes.ts"
import type { DeclaredSchedule } from "./ScheduleTypes.ts"

const ofJob = ["name", "priority", "group", "timeout", "maxAttempts", "startWithin"] as const
const ofId = ["id", "onDuplicate", "maxWait", "uniqueFor"] as const

const names = {
  job: [...ofJob, ...ofId, "delay", "at", "children", "onChildFailure", "keepResult", "value"],
  schedule: [...ofJob, "start", "end", "overlap", "id", "times", "value"],
  change: ["at", "delay", "priority"]
} satisfies {
  job: Array<keyof NewJob<never>>
  schedule: Array<keyof DeclaredSchedule<never>>
  change: Array<keyof JobChange>
}

/** Returns the error for an option that a job, a schedule or a change does not have, if there is such an option. */
export const unknownOption = (subject: keyof typeof names, options: object): StoreError | undefined => {
  const known: ReadonlyArray<string> = names[subject]
  for (const name in options) {
    if (!known.includes(name) && Reflect.get(options, name) !== undefined)
      return invalidInput(`A ${subject} has no option \`${name}\`. Nothing was done. It has ${known.join(", ")}`)
  }
  return undefined
}

/** Throws the error of `unknownOption`. */
export const checkOptionNames = (subject: keyof typeof names, options: object): void => {
  const error = unknownOption(subject, options)
  if (error !== undefined) throw error
}
