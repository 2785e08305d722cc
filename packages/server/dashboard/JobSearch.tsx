/** The jobs of one list of a queue, the search among them, and the buttons that change all that were found. */
import { useLayoutEffect, useState } from "preact/hooks"
import type { Job, JobAction, JobList, Jobs, JobSearch, Queue } from "../src/protocol/operators/AdminResponses.ts"
import { sizeOfList } from "../src/protocol/operators/AdminResponses.ts"
import { BulkAction } from "./Bulk.tsx"
import { count, some, summary } from "./format.ts"
import { labelOf } from "./lists.ts"
import { askedToStop, madeReady } from "./outcomes.ts"
import { Badge, type Column, Id, Pages, Short, Table, When } from "./parts.tsx"
import { go, link, type Params } from "./route.ts"
import { useValues, Values } from "./secrets.tsx"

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

const searchIn = (params: Params): JobSearch =>
  Object.fromEntries(fields.flatMap(([name]) => (params[name] ? [[name, params[name]]] : [])))

interface SearchFormProps {
  readonly here: Params
  readonly typed: JobSearch
  readonly onType: (typed: JobSearch) => void
}

const SearchForm = ({ here, onType, typed }: SearchFormProps) => {
  const submit = (event: Event) => {
    event.preventDefault()
    const given = Object.fromEntries(fields.map(([name]) => [name, typed[name]?.trim() || undefined]))
    onType(searchIn(given))
    go(link("jobs", { ...here, ...given, cursor: undefined }))
  }
  return (
    <form class="search several" role="search" onSubmit={submit}>
      {fields.map(([name, hint]) => (
        <input
          key={name}
          type="search"
          name={name}
          aria-label={hint}
          placeholder={hint}
          value={typed[name] ?? ""}
          onInput={({ currentTarget }) => onType(searchIn({ ...typed, [name]: currentTarget.value }))}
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
      cell: ({ isCancelling, isSchedule, value }) => (
        <>
          {isSchedule && <Badge>schedule</Badge>} {isCancelling && <Badge tone="warn">cancelling</Badge>}{" "}
          <Short text={summary(value)} />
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

interface ButtonsProps {
  readonly queue: Queue
  readonly question: Question
  /** Says in words which jobs the buttons change. */
  readonly jobs: string
  readonly shown: Jobs
  readonly disabled: boolean
}

const Buttons = ({ disabled, jobs, question, queue, shown: { found, seenAt, size } }: ButtonsProps) => (
  <span class="buttons">
    {actionsOf(question.list).map((action) => {
      const { list, search } = question
      const [verb, past] = action === "retry" && list === "planned" ? ["Start", "Moved up"] : verbs[action]
      const isCure = action === "retry" && (list === "failing" || list === "dead")
      const terms = Object.entries(search).map(([name, text]) => `${name} “${text}”`)
      const which = `${jobs} of ${queue.name}${terms.length === 0 ? "" : ` (${labelOf(list)}, ${terms.join(", ")})`}`
      // A job leaves this list for each attempt, so the count may miss some (`isUnseen.ts`).
      const scope = list === "failing" ? " This includes those whose retry is under way, if they fail again first." : ""
      const done = (n: number) => {
        if (list === "active") return askedToStop(some(n, "job"))
        const isFewer = n < (terms.length === 0 ? size! : (found?.count ?? 0))
        const text = `${past} ${some(n, "job")}.${isFewer ? " The others have changed meanwhile, or are schedules." : ""}`
        return action === "retry" ? madeReady(queue, text) : text
      }
      return (
        <BulkAction
          key={action}
          {...(isCure ? { class: "primary" } : action !== "retry" && { class: "danger" })}
          title={`${verb} ${which}`}
          confirm={`${verb} ${which}${action === "remove" ? " permanently" : action === "retry" ? " now" : ""}?${scope}`}
          target={question}
          disabled={disabled}
          run={(bulkId) => (admin) => admin["Admin.changeJobs"]({ ...question, action, bulkId, seenAt })}
          done={done}
          ifNone="Those jobs have changed meanwhile, or are schedules."
        >
          {verb} all
        </BulkAction>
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
  const search = searchIn(here)
  const [typed, setTyped] = useState(search)
  useLayoutEffect(() => setTyped(search), [JSON.stringify(search)])
  const isSubmitted = JSON.stringify(typed) === JSON.stringify(search)
  const isSearch = Object.keys(search).length > 0
  const page = { queue: queue.name, list, search, cursor: here.cursor }
  // A search may have to read every job of the list.
  const result = useValues(page, (admin, asked) => admin["Admin.jobs"](asked), isSearch ? "10 minutes" : undefined)
  // The buttons must change the jobs that are shown, and a search finds more while it looks into secrets.
  const question = { queue: queue.name, list, search, reveal: result.isRevealed }
  const inWords = ({ found, size }: Jobs): string => {
    if (!isSearch) return some(size!, `${labelOf(list)} job`)
    if (found === undefined) return "all matching jobs"
    return found.hasMore ? `more than ${count(found.count)} matching jobs` : some(found.count, "matching job")
  }
  return (
    <>
      {(isSearch || !isSubmitted || sizeOfList(queue, list) > 0) && (
        <SearchForm here={here} typed={typed} onType={setTyped} />
      )}
      <Values result={result}>
        {(found) => (
          <>
            {found.jobs.length > 0 && (
              <div class="found">
                <span class="muted">{isSubmitted ? inWords(found) : "Press Find to apply the search."}</span>
                {queue.mayWrite && (
                  <Buttons
                    queue={queue}
                    jobs={inWords(found)}
                    question={question}
                    shown={found}
                    disabled={!isSubmitted}
                  />
                )}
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
