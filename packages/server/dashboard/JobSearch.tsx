/** The jobs of one list of a queue, the search among them, and the buttons that change all that were found. */
import type { Job, JobAction, JobList, JobSearch, Queue } from "../src/protocol/operators/AdminResponses.ts"
import { sizeOfList } from "../src/protocol/operators/AdminResponses.ts"
import { BulkAction } from "./Bulk.tsx"
import { some, timeZone } from "./format.ts"
import { labelOf } from "./lists.ts"
import { summary, summaryAmong } from "./naming.ts"
import { askedToStop, madeReady } from "./outcomes.ts"
import { Badge, Causes, type Column, Id, PagedTable, Short, type Tab, Table, When } from "./parts.tsx"
import { link, type Params } from "./route.ts"
import { Matches, SearchedTabs, termsInWords, useSearch } from "./Search.tsx"
import { useValues, Values } from "./secrets.tsx"

const hints = { value: "Id, value, or field=value", name: "Name", error: "Error", group: "Group" }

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
  const error = (job: Job) => <Causes failure={job.failure} />
  const brief = summaryAmong(jobs.map(({ value }) => value))
  return [
    { title: "job", class: "id", cell: ({ id }) => <Id id={id} /> },
    ...(has("name") ? [{ title: "name", class: "extra", cell: (job: Job) => job.name }] : []),
    {
      title: "value",
      class: has("failure") ? "wide extra" : "wide",
      cell: ({ isCancelling, isSchedule, value }) => (
        <>
          {isSchedule && <Badge>schedule</Badge>} {isCancelling && <Badge tone="warn">cancelling</Badge>}{" "}
          <Short text={brief(value)} />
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

const WithId = ({ here, job }: { readonly here: Params; readonly job: Job }) => (
  <Table
    rows={[job]}
    columns={[
      { title: "job with this id", class: "id", cell: ({ id }) => <Id id={id} /> },
      { title: "value", class: "wide", cell: ({ value }) => <Short text={summary(value)} /> },
      { title: "state", cell: ({ state }) => state }
    ]}
    keyOf={({ id }) => id}
    linkOf={({ id }) => link("jobs", { ...here, job: id })}
    empty=""
  />
)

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
  readonly timeZone: string
  readonly reveal: boolean
}

interface ButtonProps {
  readonly action: JobAction
  readonly queue: Queue
  readonly question: Question
  readonly disabled: boolean
}

const ChangeAll = ({ action, disabled, question, queue }: ButtonProps) => {
  const [{ list }, terms] = [question, termsInWords(question.search)]
  const [verb, past] = action === "retry" && list === "planned" ? ["Start", "Moved up"] : verbs[action]
  const isCure = action === "retry" && (list === "failing" || list === "dead")
  const title = (n: number) =>
    terms.length === 0
      ? `${verb} ${some(n, `${labelOf(list)} job`)} of ${queue.name}`
      : `${verb} ${some(n, "matching job")} of ${queue.name} (${labelOf(list)}, ${terms.join(", ")})`
  // A job leaves this list for each attempt, so the count may miss some (`isUnseen.ts`).
  const scope = list === "failing" ? " This includes those whose retry is under way, if they fail again first." : ""
  const done = (n: number, counted: number) => {
    if (list === "active") return askedToStop(some(n, "job"))
    const text = `${past} ${some(n, "job")}.${n < counted ? " The others have changed meanwhile, or are schedules." : ""}`
    return action === "retry" ? madeReady(queue, text) : text
  }
  return (
    <BulkAction
      {...(isCure ? { class: "primary" } : action !== "retry" && { class: "danger" })}
      target={question}
      disabled={disabled}
      count={(admin) => admin["Admin.countJobs"](question)}
      title={title}
      confirm={(n) => `${title(n)}${action === "remove" ? " permanently" : action === "retry" ? " now" : ""}?${scope}`}
      run={(bulk) => (admin) => admin["Admin.changeJobs"]({ ...question, ...bulk, action })}
      done={done}
      ifNone="Those jobs have changed meanwhile, are schedules, or can't be read."
    >
      {verb} all
    </BulkAction>
  )
}

interface Props {
  readonly queue: Queue
  readonly list: JobList
  readonly tabs: ReadonlyArray<Tab>
  readonly here: Params
}

export const FoundJobs = ({ here, list, queue, tabs }: Props) => {
  const search = useSearch("jobs", here, hints)
  const page = { queue: queue.name, list, search: search.terms, timeZone, cursor: here.cursor }
  // A search may have to read every job of the list.
  const result = useValues(
    page,
    (admin, asked) => admin["Admin.jobs"](asked),
    search.isActive ? "10 minutes" : undefined
  )
  // The buttons must change the jobs that are shown, and a search finds more while it looks into secrets.
  const question = { queue: queue.name, list, search: search.terms, timeZone, reveal: result.isRevealed }
  return (
    <>
      <SearchedTabs tabs={tabs} search={search} found={result.value?.found} />
      {(search.isActive || !search.isSubmitted || sizeOfList(queue, list) > 0) && search.form}
      <Values result={result}>
        {({ found, jobs, next, size, withId }) => (
          <>
            {withId && <WithId job={withId} here={here} />}
            {jobs.length > 0 && (
              <Matches search={search} found={found} noun="job" whole={some(size!, `${labelOf(list)} job`)}>
                {queue.mayWrite &&
                  actionsOf(list).map((action) => (
                    <ChangeAll key={action} {...{ action, question, queue }} disabled={!search.isSubmitted} />
                  ))}
              </Matches>
            )}
            <PagedTable
              view="jobs"
              here={here}
              next={next}
              rows={jobs}
              columns={columnsOf(list, jobs)}
              keyOf={({ id }) => id}
              linkOf={({ id }) => link("jobs", { ...here, job: id })}
              empty={
                search.isActive
                  ? `No ${withId ? "other " : ""}${labelOf(list)} job matches. Search is case-sensitive. The other tabs keep the search.`
                  : emptyOf(list)
              }
            />
          </>
        )}
      </Values>
    </>
  )
}
