/** Reports the dead jobs of a queue: one line for each name, and one for the rest. Together they count all of them. */
import * as Effect from "effect/Effect"
import { InspectJobs } from "@weft/domain/internal"
import type { Problem, Queue } from "../../protocol/operators/AdminResponses.ts"
import { plural } from "../words.ts"
import { failuresOf } from "./causes.ts"

/** This many names get a line of their own. */
const maxNames = 20

/** Completes a message about `total` jobs by the errors of these, and says where one of them has failed. */
export const whyJobsFailed = (
  queue: string,
  jobs: ReadonlyArray<InspectJobs.FailedJob>,
  message: string,
  total: number = jobs.length
) => {
  const { describe, example } = failuresOf(jobs, ({ metadata }) => metadata.failure)
  return Effect.map(InspectJobs.failedIn(queue, example), (process) =>
    describe(message, total, `Job ${JSON.stringify(example.id)}${process === undefined ? "" : ` in ${process}`}`)
  )
}

export const deadJobProblems = Effect.fnUntraced(function* (
  { counts, name: collection }: Pick<Queue, "counts" | "name">,
  maxRead?: number
) {
  if (counts.dead === 0) return []
  const { found, hasMore } = yield* InspectJobs.ended(collection, "dead", maxRead)
  const common = { subject: "job", collection, kind: "failing", level: "error", list: "dead" } as const
  const byName = Map.groupBy(found, ({ metadata }) => metadata.name)
  if (byName.size === 1 && byName.has(undefined)) {
    const total = hasMore ? Math.max(counts.dead, found.length) : found.length
    return [{ ...common, ...(yield* whyJobsFailed(collection, found, plural(total, "dead job"), total)) }]
  }
  const named = [...byName].toSorted(([, a], [, b]) => b.length - a.length).slice(0, maxNames)
  const problems = yield* Effect.forEach(
    named,
    ([name, jobs]) => {
      const message = `${hasMore ? "at least " : ""}${plural(jobs.length, "dead job")}${name === undefined ? " without a name" : ""}`
      return Effect.map(whyJobsFailed(collection, jobs, message), (why): Problem => ({ ...common, name, ...why }))
    },
    { concurrency: maxNames }
  )
  const rest = named.reduce((left, [, { length }]) => left - length, hasMore ? counts.dead : found.length)
  const detail = hasMore ? "They are older, and were not read, or have other names" : "They have other names"
  return rest > 0 ? [...problems, { ...common, message: plural(rest, "more dead job"), detail }] : problems
})
