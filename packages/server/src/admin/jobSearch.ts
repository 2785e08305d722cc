/**
 * Turns what a person searches for on the dashboard into a filter of jobs. The dashboard lists and changes jobs by the
 * same filter, so a bulk action applies to the jobs that were shown.
 *
 * The dashboard splits the delayed jobs into two lists. The `failing` ones have an error, and the `planned` ones have
 * none.
 */
import * as Effect from "effect/Effect"
import type { JobList, JobSearch } from "../protocol/operators/AdminResponses.ts"
import { jobValueTest } from "./olderEntries.ts"
import type { EntryOf } from "./Viewer.ts"

export interface JobSelection {
  readonly list: JobList
  readonly search?: JobSearch | undefined
  readonly timeZone?: string | undefined
}

export const hasSearch = ({ search = {} }: JobSelection): boolean => Object.keys(search).length > 0

export const filterOf = Effect.fnUntraced(function* (
  queue: EntryOf<"DJobs">,
  { list, search = {}, timeZone }: JobSelection
) {
  const { error, group, name, value } = search
  const criteria = {
    ...(name !== undefined && { name }),
    ...(group !== undefined && { group }),
    ...(error !== undefined && { error }),
    ...(value !== undefined && { where: yield* jobValueTest(queue, value, timeZone) })
  }
  if (list === "failing") return { state: "delayed", error: true, ...criteria } as const
  if (list !== "planned") return { state: list, ...criteria }
  // No planned job has an error.
  return { state: "delayed", ...criteria, error: false, ...(error !== undefined && { where: () => false }) } as const
})
