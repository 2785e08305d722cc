/** The commands of `weft job` that take a filter: `list`, `retry-all`, `cancel-all` and `remove-all`. */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Record from "effect/Record"
import * as Schema from "effect/Schema"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import type * as DJobs from "@weft/domain/DJobs"
import { listLengthsOf } from "@weft/domain/internal"
import { JobSchemas } from "@weft/domain/internal/client"
import { truncateJson, dateOf } from "../../admin/columns.ts"
import { jobValueTest } from "../../admin/olderEntries.ts"
import type { EntryOf } from "../../admin/Viewer.ts"
import { name, open } from "../collections.ts"
import { inStore, onlyInNamedLocation, onStore, refuse, showStoreError, target } from "../common.ts"
import { limit, noteLimit, optional, reveal, toggle } from "../flags.ts"
import { printRows, printValue, type Row, rowPrinter } from "../output.ts"
import { progress } from "../progress.ts"

const { states } = JobSchemas

const text = (flag: string, description: string) =>
  Flag.map(optional(Flag.String(flag), description), Option.getOrUndefined)

const periodFlags = (flag: string, which: string) => ({
  from: text(`${flag}-from`, `Only jobs that ${which} at or after this time, such as 2030-01-31T07:00Z`),
  before: text(`${flag}-before`, `Only jobs that ${which} before this time`)
})

/**
 * A flag for a text to search for. It refuses the empty text, because that would match every job, and a shell passes it
 * by accident when a variable is not set.
 */
const searchFlag = (flag: string, description: string) =>
  Flag.map(optional(Flag.withSchema(Flag.String(flag), Schema.NonEmptyString), description), Option.getOrUndefined)

const conditions = {
  states: Flag.Literals("state", states).pipe(
    Flag.withDescription("Only jobs in this state. Can be repeated"),
    Flag.atLeast(0)
  ),
  name: searchFlag("name", "Only jobs with this name"),
  value: searchFlag("value", "Only jobs whose value contains this string, or has this exact field value: order.id=17"),
  group: text("group", "Only jobs of this group"),
  error: searchFlag("error", "Only jobs whose last error contains this string"),
  failed: toggle("failed", "Only jobs that have failed at least once"),
  added: periodFlags("added", "were added"),
  ready: periodFlags("ready", "can start"),
  finished: periodFlags("finished", "ended")
}

type Conditions = Command.Command.Config.Infer<typeof conditions>

/** Returns the filter of the flags, without the conditions that were not given. */
const filterOf = Effect.fnUntraced(function* (
  queue: EntryOf<"DJobs">,
  { added, error, failed, finished, group, name, ready, states, value }: Conditions
) {
  const given = (times: Conditions["added"]) =>
    (times.from ?? times.before) === undefined ? undefined : Record.filter(times, Predicate.isNotUndefined)
  const filter = {
    state: states.length === 0 ? undefined : states,
    name,
    group,
    error: error ?? (failed || undefined),
    added: given(added),
    ready: given(ready),
    finished: given(finished),
    where: value === undefined ? undefined : yield* jobValueTest(queue, value)
  }
  const set: DJobs.Filter<unknown> = Object.fromEntries(
    Object.entries(filter).filter(([, condition]) => condition !== undefined)
  )
  return set
})

/** The maximum number of jobs that `list` reads at a time. */
const pageJobs = 1_000

export const list = Command.make(
  "list",
  { ...target, name, conditions, limit, reveal },
  Effect.fnUntraced(function* ({ conditions, json, limit, name }) {
    const queue = yield* open(name, "DJobs")
    const { handle, toJson } = queue
    const filter = yield* filterOf(queue, conditions)
    if (Object.keys(filter).length === 0) {
      const counts = yield* listLengthsOf(handle)
      const rows = states.map((state): Row => ({ state, jobs: counts[state] }))
      return yield* printRows(json, rows)
    }
    const shown = (value: Parameters<typeof truncateJson>[0]) => (json ? value : truncateJson(value))
    const rowOf = (job: DJobs.Job<unknown>): Row => ({
      id: job.id,
      name: job.name,
      state: conditions.states.length === 1 ? undefined : job.state,
      group: job.group?.key,
      attempts: job.attempts,
      since: dateOf(job.finishedMillis ?? job.startedMillis ?? job.readyMillis),
      failure: job.failure && shown(job.failure),
      value: Option.getOrUndefined(Option.map(job.value, (value) => shown(toJson(value)))),
      unreadable: job.unreadable
    })
    const { flush, print } = rowPrinter(json)
    let count = 0
    let after: DJobs.Job<unknown> | undefined
    do {
      const page = yield* handle.list(filter, { after, limit: Math.min(pageJobs, limit - count) })
      for (const job of page) yield* print(rowOf(job))
      count += page.length
      after = page.at(-1)
    } while (after !== undefined && count < limit)
    yield* Effect.andThen(flush, noteLimit(limit, count))
  }, inStore)
).pipe(Command.withDescription("Prints the jobs that match. Without a filter, prints how many are in each state"))

const commandFor = (verb: "retry" | "cancel" | "remove", description: string) =>
  Command.make(
    `${verb}-all`,
    {
      ...target,
      name,
      conditions,
      reveal,
      ...(verb === "remove" ? {} : { flow: text("flow", "This job and all jobs below it, in any queue") }),
      from: text("resume", "Continues from the cursor that an interrupted command printed")
    },
    Effect.fnUntraced(
      function* ({ conditions, flow, from, json, name, ...options }) {
        const count = yield* progress("jobs")
        let last: DJobs.BulkProgress | undefined
        const onProgress = (step: DJobs.BulkProgress) => {
          const more = step.changed - (last?.changed ?? 0)
          last = step
          return json ? Console.error(JSON.stringify(step)) : count(more)
        }
        const printResumeHint = () =>
          last === undefined || json
            ? Effect.void
            : Console.error(`\nStopped after ${last.changed} jobs. To continue, add --resume ${last.cursor}`)
        const change = Effect.gen(function* () {
          if (verb !== "retry") yield* onlyInNamedLocation
          const queue = yield* open(name, "DJobs")
          const filter = { ...(yield* filterOf(queue, conditions)), ...(flow !== undefined && { flow }) }
          if (Object.keys(filter).length === 0)
            return yield* refuse("Specify which jobs, for example with --state or --group. Nothing was done.")
          // The cast is harmless, because the method checks its filter.
          return yield* queue.handle[`${verb}All`](filter as { state: DJobs.State }, { from, onProgress })
        })
        yield* printValue(json, yield* Effect.onError(onStore(options, change), printResumeHint))
      },
      Effect.scoped,
      showStoreError
    )
  ).pipe(Command.withDescription(`${description} the jobs that match, and prints how many`))

export const retryAll = commandFor("retry", "Retries")

export const cancelAll = commandFor("cancel", "Cancels")

export const removeAll = commandFor("remove", "Removes")
