/** The view "Jobs" of the web page: all queues, and the jobs and schedules of one. */
import { useState } from "preact/hooks"
import { JobList, type Queue, type Status, type Throughput } from "../src/protocol/AdminAnswers.ts"
import { usePoll } from "./client.ts"
import { count, duration, shortNumber, summary, time } from "./format.ts"
import { JobPanel } from "./JobPanel.tsx"
import { FoundJobs, JobPages, sizeOf } from "./JobSearch.tsx"
import { Action, Badge, Card, type Column, Empty, Heading, Loaded, Table, Tabs, When } from "./parts.tsx"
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
  const counted = (state: JobList, more = ""): Column<Queue> => ({
    title: state,
    class: `number ${more}`,
    cell: (queue) => (
      <a
        class={sizeOf(queue, state) === 0 ? "muted" : state === "dead" || state === "failing" ? "bad strong" : "plain"}
        href={link("jobs", { queue: queue.name, state })}
      >
        {count(sizeOf(queue, state))}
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
    counted("active", "extra"),
    counted("planned", "extra"),
    counted("blocked", "extra"),
    counted("failing"),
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

const PauseButton = ({ queue: { heldUntilMillis = 0, isPaused, name: queue } }: { readonly queue: Queue }) => {
  const action = isPaused || heldUntilMillis > 0 ? "resume" : "pause"
  return (
    <Action
      run={(admin) => admin["Admin.changeQueue"]({ queue, action })}
      done={() => (action === "pause" ? "Paused. Active jobs go on." : "Resumed.")}
    >
      {action === "pause" ? "Pause" : "Resume"}
    </Action>
  )
}

const OneQueue = ({ params, queue }: { readonly queue: Queue; readonly params: Params }) => {
  const { counts, mayWrite, name } = queue
  // Chosen once, so that the list does not change under the reader's eyes.
  const [first] = useState<JobList>(counts.dead > 0 ? "dead" : queue.failing > 0 ? "failing" : "waiting")
  const state = [...JobList.literals, "schedules" as const].find((each) => each === params.state) ?? first
  const here = { ...params, state, job: undefined }
  const tab = (title: string) => ({
    title,
    to: link("jobs", { ...here, state: title, cursor: undefined }),
    isCurrent: title === state
  })
  const tabs = JobList.literals.map((each) => ({
    ...tab(each),
    count: count(sizeOf(queue, each)),
    tone: (each === "dead" || each === "failing") && sizeOf(queue, each) > 0 ? ("bad" as const) : undefined
  }))
  return (
    <>
      <Heading title={name} note={<Controls queue={queue} />}>
        {mayWrite && <PauseButton queue={queue} />}
      </Heading>
      <ThroughputPlot title="Jobs per second" throughput={useThroughput([queue])} />
      <Card>
        <Tabs tabs={[...tabs, tab("schedules")]} />
        {state === "schedules" ? (
          <Schedules queue={name} here={here} />
        ) : (
          <FoundJobs queue={queue} list={state} here={here} />
        )}
      </Card>
      {params.job !== undefined && (
        <JobPanel key={params.job} queue={queue} id={params.job} back={link("jobs", here)} />
      )}
    </>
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
          <JobPages here={here} next={next} />
        </>
      )}
    </Loaded>
  )
}
