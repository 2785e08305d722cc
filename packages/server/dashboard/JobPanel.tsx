/** One job on the dashboard: its value, its flow, and why each attempt has failed. */
import * as Effect from "effect/Effect"
import {
  type Attempt,
  type JobAction,
  type JobDetail,
  phaseOf,
  type Queue
} from "../src/protocol/operators/AdminResponses.ts"
import { type Call } from "./client.ts"
import { count, duration, indented, quoted, relative, time } from "./format.ts"
import { summary } from "./naming.ts"
import { askedToStop, madeReady } from "./outcomes.ts"
import {
  Action,
  Badge,
  Causes,
  Empty,
  Facts,
  type Message,
  Panel,
  Short,
  Table,
  type Tone,
  unchanged
} from "./parts.tsx"
import { useValues, Values } from "./secrets.tsx"
import { link } from "./route.ts"

const toneOf = (state: string): Tone =>
  state === "dead" ? "bad" : ["completed", "active"].includes(state) ? "good" : "plain"

export const moment = (millis: number | undefined) =>
  millis === undefined
    ? undefined
    : Number.isFinite(millis)
      ? `${time(new Date(millis))} (${relative(millis)})`
      : "never"

export const Json = ({ title, value }: { readonly title: string; readonly value: unknown }) =>
  value === undefined || value === null ? null : (
    <>
      <h3>{title}</h3>
      <pre>{indented(value)}</pre>
    </>
  )

/** `job` is the job after the action. */
const outcomeOf = (queue: Queue, action: JobAction, name: string, job: JobDetail | null): string | Message => {
  if (action !== "retry")
    return job?.isCancelling ? askedToStop("the job") : `${action === "cancel" ? "Cancelled" : "Removed"} the ${name}.`
  if (job?.state === "blocked")
    return { tone: "warn", text: "The job is blocked: it waits for its group or its children." }
  return madeReady(queue, "The job is ready.", "It starts as soon as possible.")
}

const Buttons = ({ job, queue }: { readonly job: JobDetail; readonly queue: Queue }) => {
  const { addedMillis, id, isCancelling, isSchedule, state } = job
  const isDone = phaseOf(state) !== "open"
  const address = { queue: queue.name, id }
  const name = `${isSchedule ? "schedule" : isDone ? `${state} job` : "job"} “${id}” of ${queue.name}`
  const value = `\nValue: ${quoted(summary(job.value))}`
  const change =
    (action: JobAction): Call<string | Message> =>
    (admin) =>
      Effect.flatMap(admin["Admin.changeJob"]({ ...address, action, seen: { state, addedMillis } }), (isChanged) =>
        isChanged
          ? Effect.map(admin["Admin.job"](address), (after) => outcomeOf(queue, action, name, after))
          : Effect.succeed(unchanged("The job is no longer in that state."))
      )
  const props = (action: JobAction) => ({
    target: [phaseOf(state), addedMillis],
    run: change(action),
    done: (outcome: string | Message) => outcome
  })
  return (
    <p class="buttons">
      {(isDone || state === "delayed") && (
        <Action
          class="primary"
          confirm={state === "completed" ? `Run the ${name} a second time?${value}` : undefined}
          {...props("retry")}
        >
          {isDone ? "Retry" : "Run now"}
        </Action>
      )}
      {!isDone && !isSchedule && !isCancelling && (
        <Action confirm={`Cancel the ${name}?${value}`} {...props("cancel")}>
          Cancel job
        </Action>
      )}
      <Action class="danger" confirm={`Remove the ${name} permanently?${value}`} {...props("remove")}>
        Remove
      </Action>
    </p>
  )
}

const Failure = ({ failure, isOpen }: { readonly failure: Attempt; readonly isOpen: boolean }) => (
  <details open={isOpen}>
    <summary>
      <strong>Attempt {failure.attempt}</strong> {failure.isCrash ? "crashed" : "failed"} after{" "}
      {duration(Math.max(0, failure.finishedMillis - failure.startedMillis))} in {failure.worker},{" "}
      <span class="muted">{time(new Date(failure.finishedMillis))}</span>
    </summary>
    <pre class="stack">{failure.cause || failure.message}</pre>
  </details>
)

/** The latest is open. */
export const Failures = ({
  failures,
  title
}: {
  readonly failures: ReadonlyArray<Attempt>
  readonly title: string
}) => (
  <>
    {failures.length > 0 && <h3>{title}</h3>}
    {failures.map((failure, i) => (
      <Failure key={`${failure.startedMillis} ${failure.attempt}`} failure={failure} isOpen={i === 0} />
    ))}
  </>
)

const Flow = ({ job: { childCount, children, parents } }: { readonly job: JobDetail }) => {
  const relatives = [
    ...parents.map((parent) => ({ ...parent, role: "parent", state: undefined, failure: undefined })),
    ...children.map((child) => ({ ...child, role: "child" }))
  ]
  return relatives.length === 0 ? null : (
    <>
      <h3>Flow{children.length < childCount && `: ${count(children.length)} of ${count(childCount)} children`}</h3>
      <Table
        rows={relatives}
        columns={[
          { title: "job", cell: ({ id, queue }) => <Short text={`${queue}: ${id}`} /> },
          { title: "relation", cell: ({ role }) => role },
          {
            title: "state",
            class: "wide",
            cell: ({ failure, state }) =>
              state && (
                <>
                  <Badge tone={toneOf(state)}>{state}</Badge> <Causes failure={failure} />
                </>
              )
          }
        ]}
        keyOf={(_, i) => i}
        linkOf={({ id, queue }) => link("jobs", { queue, job: id })}
        empty=""
      />
    </>
  )
}

const Details = ({ job, queue }: { readonly job: JobDetail; readonly queue: Queue }) => (
  <>
    <Facts
      facts={{
        State: (
          <Badge tone={toneOf(job.state)}>
            {job.isCancelling ? "cancelling" : job.isSchedule ? "schedule" : job.state}
          </Badge>
        ),
        Name: job.name,
        Worker: job.worker,
        Attempts: `${job.attempts}${job.maxAttempts === undefined ? "" : ` of ${job.maxAttempts}`}`,
        Priority: job.priority !== 0 && job.priority,
        Group: job.group,
        Added: moment(job.addedMillis),
        Starts: job.state === "delayed" && moment(job.readyMillis),
        Started: job.state === "active" && moment(job.startedMillis),
        Ended: moment(job.finishedMillis),
        // A parent that has lost a child is dead without an attempt.
        Error: job.failures.length === 0 && job.failure
      }}
    />
    {queue.mayWrite && <Buttons job={job} queue={queue} />}
    <Failures title="Failed attempts" failures={job.failures} />
    <Json title="Value" value={job.value} />
    <Json title="Progress" value={job.progress} />
    <Json title="Result" value={job.result} />
    <Flow job={job} />
  </>
)

export const JobPanel = ({
  back,
  id,
  queue
}: {
  readonly queue: Queue
  readonly id: string
  readonly back: string
}) => (
  <Panel title={`${queue.name}: job ${id}`} back={back}>
    <Values result={useValues({ queue: queue.name, id }, (admin, question) => admin["Admin.job"](question))}>
      {(job) =>
        job === null ? (
          <Empty>There is no such job. It may have completed or been removed.</Empty>
        ) : (
          <Details job={job} queue={queue} />
        )
      }
    </Values>
  </Panel>
)
