/** Puts a problem into one line of text, which is the same on the dashboard and in `weft problems`. */
import type { Problem } from "./AdminResponses.ts"

const nouns: Partial<Record<Problem["subject"], string>> = { job: "jobs", space: "tuples", subscription: "subscriber" }

/** Says what is wrong with what: `mails: 2 dead jobs`, or `backups, schedule "nightly": has skipped 3 times`. */
export const headline = ({ collection, message, name, subject }: Problem): string => {
  // The name of a key or a workflow already includes its collection.
  const scope = subject === "key" || subject === "workflow" ? undefined : collection
  const what = [scope ?? [], name === undefined ? [] : `${nouns[subject] ?? subject} ${JSON.stringify(name)}`].flat()
  return what.length === 0 ? message : `${what.join(", ")}: ${message}`
}

export const problemLine = (problem: Problem): string =>
  [problem.cause, headline(problem), problem.detail].filter((part) => part !== undefined).join(" · ")
