/** The view "Jobs" of the web page: all queues, and the jobs and schedules of one. */
import { useState } from "preact/hooks"
import { type Job, JobState, type Queue, type Status, type Throughput } from "../src/protocol/AdminAnswers.ts"
import { usePoll } from "./client.ts"
import { count, duration, shortNumber, some, summary, time } from "./format.ts"
import { JobPanel } from "./JobPanel.tsx"
import { Action, Badge, Card, type Column, Empty, Heading, Loaded, Pages, Table, Tabs, When } from "./parts.tsx"
import { Plot, Sparkline } from "./Plot.tsx"
import { link, type Params } from "./route.ts"

/** Queues whose throughput one view asks for. The server follows the events of each. */
const maxFollowed = 24

export const useThroughput = (all: ReadonlyArray<Queue>): ReadonlyArray<Throughput> => {
  const queues = all.slice(0, maxFollowed).map(({ name }) => name)
  return usePoll(queues, (admin) => admin["Admin.throughput"]({ queues })).value ?? []
}

/** The sum of some queues per second, for the steps that all have. */
const ratesOf = (all: ReadonlyArray<Throughput>, what: "completed" | "failed") => {
  const length = all.length === 0 ? 0 : Math.min(...all.map((each) => each[what].length))
  return Array.from({ length }, (_, i) => {
    const steps = all.map((each) => each[what].at(i - length) ?? null)
    return steps.includes(null) ? null : steps.reduce<number>((sum, n) => sum + n!, 0) / (all[0]!.stepMillis / 1000)
  })
}

export const ThroughputPlot = ({ throughput, title }: { throughput: ReadonlyArray<Throughput>; title: string }) => {
  const completed = ratesOf(throughput, "completed")
  const { completed: own = [], startMillis = 0, stepMillis = 0 } = throughput[0] ?? {}
  const times = completed.map((_, i) => (startMillis + (own.length - completed.length + i + 1) * stepMillis) / 1000)
  const lines = [
    { label: "completed", color: "--line-1", values: completed },
    { label: "failed", color: "--line-3", values: ratesOf(throughput, "failed") }
  ]
  return <Plot title={title} unit="" times={times} lines={lines} />
}

/** Steps of the rates in the table of queues. */
const recentSteps = 30

const Rate = ({ of, what }: { readonly of: Throughput | undefined; readonly what: "completed" | "failed" }) => {
  const steps = of?.[what].slice(-recentSteps).filter((n) => n !== null) ?? []
  if (of === undefined || steps.length === 0) return <span class="muted">–</span>
  const rate = steps.reduce((sum, n) => sum + n, 0) / ((steps.length * of.stepMillis) / 60_000)
  return (
    <span class={rate === 0 ? "muted" : what === "failed" ? "bad" : undefined}>
      {what === "completed" && <Sparkline values={steps} />} {shortNumber(rate)}
    </span>
  )
}

export const Controls = ({ queue: { heldUntilMillis = 0, isPaused } }: { readonly queue: Queue }) =>
  isPaused || heldUntilMillis > 0 ? (
    <Badge tone="warn">{isPaused ? "paused" : `on hold until ${time(new Date(heldUntilMillis))}`}</Badge>
  ) : null

export const Queues = ({
  queues,
  throughput
}: {
  queues: ReadonlyArray<Queue>
  throughput: ReadonlyArray<Throughput>
}) => {
  const counted = (state: JobState, more = ""): Column<Queue> => ({
    title: state,
    class: `number ${more}`,
    cell: ({ counts, name }) => (
      <a
        class={counts[state] === 0 ? "muted" : state === "dead" ? "bad strong" : "plain"}
        href={link("jobs", { queue: name, state })}
      >
        {count(counts[state])}
      </a>
    )
  })
  const rate = (what: "completed" | "failed"): Column<Queue> => ({
    title: `${what} / min`,
    class: "number extra",
    cell: ({ name }) => <Rate of={throughput.find(({ queue }) => queue === name)} what={what} />
  })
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
    counted("active"),
    counted("delayed", "extra"),
    counted("blocked", "extra"),
    counted("dead"),
    {
      title: "longest wait",
      class: "number extra",
      cell: ({ oldestAgeMillis: age }) => (age === 0 ? <span class="muted">–</span> : duration(age))
    },
    rate("completed"),
    rate("failed")
  ]
  return (
    <Table
      rows={queues}
      columns={columns}
      keyOf={({ name }) => name}
      linkOf={({ name }) => link("jobs", { queue: name })}
      empty="There is no job queue. Each is here from its first job on."
    />
  )
}

const AllQueues = ({ queues }: Pick<Status, "queues">) => {
  const throughput = useThroughput(queues)
  return (
    <>
      <Heading title="Jobs" />
      <Card>
        <Queues queues={queues} throughput={throughput} />
      </Card>
      <div class="columns">
        {throughput.map((each) => (
          <ThroughputPlot key={each.queue} title={`${each.queue}, per second`} throughput={[each]} />
        ))}
      </div>
    </>
  )
}

export const Jobs = ({ params, status }: { readonly status: Status; readonly params: Params }) => {
  if (params.queue === undefined) return <AllQueues queues={status.queues} />
  const queue = status.queues.find(({ name }) => name === params.queue)
  if (queue === undefined) return <Empty>There is no job queue “{params.queue}” that you may read.</Empty>
  return <OneQueue key={queue.name} queue={queue} params={params} />
}

const QueueButtons = ({ queue: { counts, heldUntilMillis = 0, isPaused, name: queue } }: { readonly queue: Queue }) => {
  const action = isPaused || heldUntilMillis > 0 ? "resume" : "pause"
  const dead = some(counts.dead, "dead job")
  return (
    <>
      {counts.dead > 0 && (
        <>
          <Action
            class="primary"
            confirm={`Retry ${dead}?`}
            run={(admin) => admin["Admin.changeQueue"]({ queue, action: "retryDead" })}
            done={(n) => `Retried ${some(n, "job")}.`}
          >
            Retry all dead
          </Action>
          <Action
            class="danger"
            confirm={`Remove ${dead} permanently?`}
            run={(admin) => admin["Admin.changeQueue"]({ queue, action: "removeDead" })}
            done={(n) => `Removed ${some(n, "job")}.`}
          >
            Remove all dead
          </Action>
        </>
      )}
      <Action
        key="controls"
        run={(admin) => admin["Admin.changeQueue"]({ queue, action })}
        done={() => (action === "pause" ? "Paused. Active jobs go on." : "Resumed.")}
      >
        {action === "pause" ? "Pause" : "Resume"}
      </Action>
    </>
  )
}

const OneQueue = ({ params, queue }: { readonly queue: Queue; readonly params: Params }) => {
  const { counts, mayWrite, name } = queue
  // Chosen once, so that the list does not change under the reader's eyes.
  const [first] = useState<JobState>(counts.dead > 0 ? "dead" : "waiting")
  const state = [...JobState.literals, "schedules" as const].find((each) => each === params.state) ?? first
  const here = { ...params, state, job: undefined }
  const tab = (title: string) => ({
    title,
    to: link("jobs", { queue: name, state: title }),
    isCurrent: title === state
  })
  const tabs = JobState.literals.map((each) => ({
    ...tab(each),
    count: count(counts[each]),
    tone: each === "dead" && counts.dead > 0 ? ("bad" as const) : undefined
  }))
  return (
    <>
      <Heading title={name} note={<Controls queue={queue} />}>
        {mayWrite && <QueueButtons queue={queue} />}
      </Heading>
      <ThroughputPlot title="Jobs per second" throughput={useThroughput([queue])} />
      <Card>
        <Tabs tabs={[...tabs, tab("schedules")]} />
        {state === "schedules" ? (
          <Schedules queue={name} here={here} />
        ) : (
          <JobList queue={name} state={state} here={here} />
        )}
      </Card>
      {params.job !== undefined && (
        <JobPanel key={params.job} queue={queue} id={params.job} back={link("jobs", here)} />
      )}
    </>
  )
}

const pagesOf = (here: Params, next: string | undefined) => (
  <Pages
    first={here.cursor && link("jobs", { ...here, cursor: undefined })}
    next={next && link("jobs", { ...here, cursor: next })}
  />
)

const timeColumn = (state: JobState): Column<Job> => {
  const of = (title: string, millis: (job: Job) => number | undefined) => ({
    title,
    class: "number",
    cell: (job: Job) => <When millis={millis(job)} />
  })
  if (state === "delayed") return of("starts", (job) => job.readyMillis)
  if (state === "active") return of("started", (job) => job.startedMillis)
  if (state === "waiting") return of("ready", (job) => job.readyMillis)
  return state === "blocked" ? of("added", (job) => job.addedMillis) : of("ended", (job) => job.finishedMillis)
}

const emptyOf = (state: JobState) =>
  state === "completed"
    ? "No completed job is kept. The option keepCompleted of a queue keeps them."
    : `No job is ${state}.`

const JobList = ({
  here,
  queue,
  state
}: {
  readonly queue: string
  readonly state: JobState
  readonly here: Params
}) => {
  const question = { queue, state, cursor: here.cursor }
  const columnsOf = (jobs: ReadonlyArray<Job>): ReadonlyArray<Column<Job>> => {
    const hasErrors = jobs.some(({ failure }) => failure !== undefined)
    return [
      { title: "job", class: "id", cell: ({ id }) => <bdi>{id}</bdi> },
      {
        title: "value",
        class: hasErrors ? "wide extra" : "wide",
        cell: ({ isSchedule, value }) => (
          <>
            {isSchedule && <Badge>schedule</Badge>} {summary(value)}
          </>
        )
      },
      ...(hasErrors
        ? [{ title: "last error", class: "wide", cell: (job: Job) => <span class="bad">{job.failure}</span> }]
        : []),
      ...(state === "active" ? [{ title: "worker", class: "extra", cell: (job: Job) => job.worker }] : []),
      { title: "attempts", class: "number extra", cell: ({ attempts }) => attempts },
      timeColumn(state)
    ]
  }
  return (
    <Loaded answer={usePoll(question, (admin) => admin["Admin.jobs"](question))}>
      {({ jobs, next }) => (
        <>
          <Table
            rows={jobs}
            columns={columnsOf(jobs)}
            keyOf={({ id }) => id}
            linkOf={({ id }) => link("jobs", { ...here, job: id })}
            empty={emptyOf(state)}
          />
          {pagesOf(here, next)}
        </>
      )}
    </Loaded>
  )
}

const Schedules = ({ here, queue }: { readonly queue: string; readonly here: Params }) => {
  const question = { queue, cursor: here.cursor }
  return (
    <Loaded answer={usePoll(question, (admin) => admin["Admin.schedules"](question))}>
      {({ next, schedules }) => (
        <>
          <Table
            rows={schedules}
            columns={[
              { title: "schedule", cell: ({ id }) => id },
              { title: "times", cell: ({ times }) => <code>{times}</code> },
              { title: "value", class: "wide extra", cell: ({ value }) => summary(value) },
              {
                title: "last job",
                class: "id extra",
                cell: ({ lastJob: job }) =>
                  job && (
                    <a href={link("jobs", { ...here, job })}>
                      <bdi>{job}</bdi>
                    </a>
                  )
              },
              { title: "skipped", class: "number extra", cell: ({ skipped }) => skipped },
              { title: "next", class: "number", cell: ({ nextMillis }) => <When millis={nextMillis} /> }
            ]}
            keyOf={({ id }) => id}
            linkOf={({ id }) => link("jobs", { ...here, job: id })}
            empty="This queue has no schedule."
          />
          {pagesOf(here, next)}
        </>
      )}
    </Loaded>
  )
}
