/** The jobs of one list of a queue, the search among them, and the buttons that change all that were found. */
import { useEffect, useRef } from "preact/hooks"
import type { Job, JobAction, JobList, Jobs, JobSearch, Queue } from "../src/protocol/operators/AdminResponses.ts"
import { count, some, summary } from "./format.ts"
import { labelOf } from "./lists.ts"
import { Action, Badge, type Column, Id, Pages, Short, Table, When } from "./parts.tsx"
import { go, link, type Params } from "./route.ts"
import { useValues, Values } from "./secrets.tsx"

export const sizeOf = ({ counts, failing }: Queue, list: JobList): number =>
  list === "failing" ? failing : list === "planned" ? Math.max(0, counts.delayed - failing) : counts[list]

export const JobPages = ({ here, next }: { readonly here: Params; readonly next: string | undefined }) => (
  <Pages
    first={here.cursor && link("jobs", { ...here, cursor: undefined })}
    next={next && link("jobs", { ...here, cursor: next })}
  />
)

const fields = [
  ["value", "Value, or field=value"],
  ["name", "Name"],
  ["error", "Error"],
  ["group", "Group"]
] as const

const SearchForm = ({ here }: { readonly here: Params }) => {
  const form = useRef<HTMLFormElement>(null)
  const inputs = () => [...form.current!.querySelectorAll("input")]
  useEffect(
    () => inputs().forEach((input, i) => (input.value = here[fields[i]![0]] ?? "")),
    [here.value, here.name, here.error, here.group]
  )
  const submit = (event: Event) => {
    event.preventDefault()
    const given = Object.fromEntries(inputs().map(({ name, value }) => [name, value || undefined]))
    go(link("jobs", { ...here, ...given, cursor: undefined }))
  }
  return (
    <form class="search several" role="search" ref={form} onSubmit={submit}>
      {fields.map(([name, hint]) => (
        <input
          key={name}
          type="search"
          name={name}
          aria-label={hint}
          placeholder={hint}
          autocomplete="off"
          autocapitalize="off"
        />
      ))}
      <button type="submit">Find</button>
    </form>
  )
}

const timeColumn = (list: JobList): Column<Job> => {
  const of = (title: string, millis: (job: Job) => number | undefined) => ({
    title,
    // On a phone, the error needs the width.
    class: list === "failing" || list === "dead" ? "number extra" : "number",
    cell: (job: Job) => <When millis={millis(job)} />
  })
  if (list === "failing" || list === "planned")
    return of(list === "failing" ? "next attempt" : "starts", (job) => job.readyMillis)
  if (list === "active") return of("started", (job) => job.startedMillis)
  if (list === "waiting") return of("ready", (job) => job.readyMillis)
  return list === "blocked" ? of("added", (job) => job.addedMillis) : of("ended", (job) => job.finishedMillis)
}

const columnsOf = (list: JobList, jobs: ReadonlyArray<Job>): ReadonlyArray<Column<Job>> => {
  const has = (field: "failure" | "group" | "name" | "worker") => jobs.some((job) => job[field] !== undefined)
  const error = (job: Job) => <span class="bad">{job.failure}</span>
  return [
    { title: "job", class: "id", cell: ({ id }) => <Id id={id} /> },
    ...(has("name") ? [{ title: "name", class: "extra", cell: (job: Job) => job.name }] : []),
    {
      title: "value",
      class: has("failure") ? "wide extra" : "wide",
      cell: ({ isSchedule, value }) => (
        <>
          {isSchedule && <Badge>schedule</Badge>} <Short text={summary(value)} />
        </>
      )
    },
    ...(has("failure") ? [{ title: "last error", class: "wide error", cell: error }] : []),
    ...(has("group")
      ? [{ title: "group", class: "value extra", cell: (job: Job) => <Short text={job.group ?? ""} /> }]
      : []),
    ...(has("worker") ? [{ title: "worker", class: "extra", cell: (job: Job) => job.worker }] : []),
    { title: "attempts", class: "number extra", cell: ({ attempts }) => attempts },
    timeColumn(list)
  ]
}

const emptyOf = (list: JobList) =>
  list === "completed"
    ? "There are no completed jobs. To retain them, set the queue's keepCompleted option."
    : `No ${labelOf(list)} jobs.`

const actionsOf = (list: JobList): ReadonlyArray<JobAction> => {
  if (list === "failing" || list === "planned") return ["retry", "cancel", "remove"]
  return ["completed", "dead", "cancelled"].includes(list) ? ["retry", "remove"] : ["cancel", "remove"]
}

const verbs = { retry: ["Retry", "Retried"], cancel: ["Cancel", "Cancelled"], remove: ["Remove", "Removed"] } as const

interface Question {
  readonly queue: string
  readonly list: JobList
  readonly search: JobSearch
  readonly reveal: boolean
}

/** `jobs` says in words which jobs the buttons change. */
const Buttons = ({ jobs, question }: { readonly jobs: string; readonly question: Question }) => (
  <span class="buttons">
    {actionsOf(question.list).map((action) => {
      const isStart = action === "retry" && question.list === "planned"
      const [verb, past] = isStart ? ["Start", "Started"] : verbs[action]
      const isCure = action === "retry" && (question.list === "failing" || question.list === "dead")
      return (
        <Action
          key={action}
          {...(isCure ? { class: "primary" } : action !== "retry" && { class: "danger" })}
          confirm={`${verb} ${jobs}${action === "remove" ? " permanently" : action === "retry" ? " now" : ""}?`}
          run={(admin) => admin["Admin.changeJobs"]({ ...question, action })}
          done={(n) => `${past} ${some(n, "job")}.`}
        >
          {verb} all
        </Action>
      )
    })}
  </span>
)

export const FoundJobs = ({
  here,
  list,
  queue
}: {
  readonly queue: Queue
  readonly list: JobList
  readonly here: Params
}) => {
  const search: JobSearch = Object.fromEntries(fields.flatMap(([name]) => (here[name] ? [[name, here[name]]] : [])))
  const isSearch = Object.keys(search).length > 0
  const page = { queue: queue.name, list, search, cursor: here.cursor }
  // A search may have to read every job of the list.
  const result = useValues(page, (admin, asked) => admin["Admin.jobs"](asked), isSearch ? "10 minutes" : undefined)
  // The buttons must change the jobs that are shown, and a search finds more while it looks into secrets.
  const question = { queue: queue.name, list, search, reveal: result.isRevealed }
  const inWords = ({ found }: Jobs): string => {
    if (!isSearch) return some(sizeOf(queue, list), `${labelOf(list)} job`)
    if (found === undefined) return "all matching jobs"
    return found.hasMore ? `more than ${count(found.count)} matching jobs` : some(found.count, "matching job")
  }
  return (
    <>
      {(isSearch || sizeOf(queue, list) > 0) && <SearchForm here={here} />}
      <Values result={result}>
        {(found) => (
          <>
            {found.jobs.length > 0 && (
              // A question that is open must not outlast its search.
              <div class="found" key={JSON.stringify(question)}>
                <span class="muted">{inWords(found)}</span>
                {queue.mayWrite && <Buttons jobs={inWords(found)} question={question} />}
              </div>
            )}
            <Table
              rows={found.jobs}
              columns={columnsOf(list, found.jobs)}
              keyOf={({ id }) => id}
              linkOf={({ id }) => link("jobs", { ...here, job: id })}
              empty={
                isSearch
                  ? `No ${labelOf(list)} job matches. Search is case-sensitive. The other tabs keep the search.`
                  : emptyOf(list)
              }
            />
            <JobPages here={here} next={found.next} />
          </>
        )}
      </Values>
    </>
  )
}
