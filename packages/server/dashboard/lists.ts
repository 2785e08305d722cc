/** Names the dashboard's lists of jobs, and tells Weft's own collections from the application's. */
import type { JobList, Queue } from "../src/protocol/operators/AdminResponses.ts"
import { time } from "./format.ts"

/** A list is named after the state of its jobs, as in the API. Delayed jobs have two lists. */
export const labelOf = (list: JobList): string =>
  list === "planned" ? "delayed" : list === "failing" ? "delayed (retry)" : list

/** Whether Weft itself uses the collection, such as `weft.calls`. */
export const isSystem = ({ name }: { readonly name: string }): boolean => name.startsWith("weft.")

/** Why a queue starts no job, if it doesn't. */
export const holdOf = ({ heldUntilMillis = 0, isPaused }: Queue): string | undefined =>
  isPaused ? "paused" : heldUntilMillis > 0 ? `on hold until ${time(new Date(heldUntilMillis))}` : undefined
