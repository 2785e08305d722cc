/** The view "Jobs" of the dashboard: all queues, and the jobs and schedules of one. */
import { useState } from "preact/hooks"
import { otherNames } from "@weft/domain/core/reports/Stats"
import { JobList, type Queue, sizeOfList, type Status } from "../src/protocol/operators/AdminResponses.ts"
import type { NameStats, Stats } from "../src/protocol/operators/ReportResponses.ts"
import { count, duration } from "./format.ts"
import { figureColumns, RunsPlot, useStats } from "./History.tsx"
import { JobPanel } from "./JobPanel.tsx"
import { FoundJobs } from "./JobSearch.tsx"
import { holdOf, labelOf } from "./lists.ts"
import { Named } from "./Named.tsx"
import { summary } from "./naming.ts"
import { Action, Badge, Card, type Column, Empty, Heading, Id, PagedTable, Short, Table, Tabs, When } from "./parts.tsx"
import { link, type Params } from "./route.ts"
import { useValues, Values } from "./secrets.tsx"

export const Controls = ({ queue }: { readonly queue: Queue }) =>
  holdOf(queue) === undefined ? null : <Badge tone="warn">{holdOf(queue)}</Badge>

export const troubleOf = ({ counts, failing }: Queue): number => counts.dead + failing

/** Among many queues, those with failures must be on the first page. Each half stays in the order of its names. */
export const worstFirst = (queues: ReadonlyArray<Queue>): ReadonlyArray<Queue> =>
  queues.toSorted((a, b) => Math.sign(troubleOf(b)) - Math.sign(troubleOf(a)))

export const Queues = ({
  stats,
  params,
  queues
}: {
  queues: ReadonlyArray<Queue>
  stats: Stats | undefined
  params?: Params
}) => {
  const counted = (state: JobList, more = ""): Column<Queue> => ({
    title: labelOf(state),
    class: `number ${more}`,
    cell: (queue) => (
      <a
        class={
          sizeOfList(queue, state) === 0 ? "muted" : state === "dead" || state === "failing" ? "bad strong" : "plain"
        }
        href={link("jobs", { queue: queue.name, state })}
      >
        {count(sizeOfList(queue, state))}
      </a>
    )
  })
  const reported = figureColumns(({ name }: Queue) => stats?.rows.find((row) => row.name === name))
  const columns: ReadonlyArray<Column<Queue>> = [
    {
      title: "queue",
      cell: (queue) => (
        <>
          {queue.name} <Controls queue={queue} />
        </>
      )
    },
    counted("waiting"),
    counted("active", "extra"),
    counted("planned", "extra"),
    counted("failing"),
    counted("blocked", "extra"),
    counted("dead"),
    {
      title: "longest wait",
      class: "number extra",
      cell: ({ oldestAgeMillis: age }) => (age === 0 ? <span class="muted">–</span> : duration(age))
    },
    { ...reported.calls, title: "runs", class: "number extra" },
    { ...reported.errors, title: "failed", class: "number extra" },
    reported.p99
  ]
  return (
    <Named all={worstFirst(queues)} view="jobs" params={params}>
      {(rows) => (
        <Table
          rows={rows}
          columns={columns}
          keyOf={({ name }) => name}
          linkOf={({ name }) => link("jobs", { queue: name })}
          empty="There are no job queues. A queue appears when its first job is added."
        />
      )}
    </Named>
  )
}

const AllQueues = ({ params, queues }: Pick<Status, "queues"> & { readonly params: Params }) => {
  const { problem, value: stats } = useStats("queue", params)
  return (
    <>
      <Heading title="Jobs" />
      <Card>
        <Queues queues={queues} stats={stats} params={params} />
      </Card>
      <RunsPlot view="jobs" params={params} stats={stats} problem={problem} />
    </>
  )
}

export const Jobs = ({ params, status }: { readonly status: Status; readonly params: Params }) => {
  if (params.queue === undefined) return <AllQueues queues={status.queues} params={params} />
  const queue = status.queues.find(({ name }) => name === params.queue)
  if (queue === undefined) return <Empty>There is no job queue “{params.queue}” that you can read.</Empty>
  return <OneQueue key={queue.name} queue={queue} params={params} />
}

const PauseButton = ({ queue: { heldUntilMillis = 0, isPaused, name: queue } }: { readonly queue: Queue }) => {
  const action = isPaused || heldUntilMillis > 0 ? "resume" : "pause"
  return (
    <Action
      target={action}
      run={(admin) => admin["Admin.changeQueue"]({ queue, action })}
      done={() => (action === "pause" ? "Paused. Active jobs continue." : "Resumed.")}
    >
      {action === "pause" ? "Pause" : "Resume"}
    </Action>
  )
}

/** The runs of each name in a queue. A click on a name narrows the plot and the lists to it. */
const JobNames = ({ here, rows }: { readonly here: Params; readonly rows: ReadonlyArray<NameStats> }) => {
  const { calls, errors, p50, p99 } = figureColumns((row: NameStats) => row)
  const cell = ({ name }: NameStats) =>
    name === otherNames ? name : <a href={link("jobs", { ...here, name, cursor: undefined })}>{name}</a>
  return (
    <Card>
      <Table
        rows={rows}
        columns={[{ title: "name", cell }, { ...calls, title: "runs" }, { ...errors, title: "failed" }, p50, p99]}
        keyOf={({ name }) => name}
        empty=""
      />
    </Card>
  )
}

const OneQueue = ({ params, queue }: { readonly queue: Queue; readonly params: Params }) => {
  const { counts, mayWrite, name } = queue
  // Chosen once, so that the list does not change under the reader's eyes.
  const [first] = useState<JobList>(counts.dead > 0 ? "dead" : queue.failing > 0 ? "failing" : "waiting")
  const state = [...JobList.literals, "schedules" as const].find((each) => each === params.state) ?? first
  const here = { ...params, state, job: undefined }
  const { problem, value: stats } = useStats("queue", params, name, params.name)
  const tab = (list: JobList | "schedules") => ({
    title: list === "schedules" ? list : labelOf(list),
    to: link("jobs", { ...here, state: list, cursor: undefined }),
    isCurrent: list === state
  })
  const lists = JobList.literals.map((each) => ({
    ...tab(each),
    count: count(sizeOfList(queue, each)),
    tone: (each === "dead" || each === "failing") && sizeOfList(queue, each) > 0 ? ("bad" as const) : undefined
  }))
  const tabs = [...lists, tab("schedules")]
  return (
    <>
      <Heading title={name} note={<Controls queue={queue} />}>
        {mayWrite && <PauseButton queue={queue} />}
      </Heading>
      <RunsPlot view="jobs" params={here} stats={stats} problem={problem} />
      <Card>
        {state === "schedules" ? (
          <>
            <Tabs tabs={tabs} />
            <Schedules queue={name} here={here} />
          </>
        ) : (
          <FoundJobs queue={queue} list={state} tabs={tabs} here={here} />
        )}
      </Card>
      {stats?.jobs !== undefined && stats.jobs.length > 0 && <JobNames here={here} rows={stats.jobs} />}
      {params.job !== undefined && (
        <JobPanel key={params.job} queue={queue} id={params.job} back={link("jobs", here)} />
      )}
    </>
  )
}

const Schedules = ({ here, queue }: { readonly queue: string; readonly here: Params }) => {
  const result = useValues({ queue, cursor: here.cursor }, (admin, question) => admin["Admin.schedules"](question))
  return (
    <Values result={result}>
      {({ next, schedules }) => (
        <PagedTable
          view="jobs"
          here={here}
          next={next}
          rows={schedules}
          columns={[
            { title: "schedule", cell: ({ id }) => <Short text={id} /> },
            { title: "times", cell: ({ times }) => <code>{times}</code> },
            { title: "value", class: "wide extra", cell: ({ value }) => <Short text={summary(value)} /> },
            {
              title: "last job",
              class: "id extra",
              cell: ({ lastJob: job }) =>
                job && (
                  <a href={link("jobs", { ...here, job })}>
                    <Id id={job} />
                  </a>
                )
            },
            { title: "skipped", class: "number extra", cell: ({ skipped }) => skipped },
            { title: "next", class: "number", cell: ({ nextMillis }) => <When millis={nextMillis} /> }
          ]}
          keyOf={({ id }) => id}
          linkOf={({ id }) => link("jobs", { ...here, job: id })}
          empty="This queue has no schedules."
        />
      )}
    </Values>
  )
}
