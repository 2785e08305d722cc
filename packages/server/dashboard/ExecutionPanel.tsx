/** One execution of a workflow on the dashboard: why it has stopped, and its steps on a time line. */
import type {
  Execution,
  ExecutionAction,
  ExecutionDetail,
  ExecutionEvent,
  Moment,
  Queue,
  Workflow
} from "../src/protocol/operators/AdminResponses.ts"
import { count, duration, quoted, relative, storeTime, text, time } from "./format.ts"
import { Failures, Json, moment } from "./JobPanel.tsx"
import { summary } from "./naming.ts"
import { madeReady } from "./outcomes.ts"
import {
  Action,
  type ActionProps,
  Alert,
  Badge,
  Empty,
  Facts,
  type Message,
  Panel,
  type Tone,
  unchanged
} from "./parts.tsx"
import { useValues, Values } from "./secrets.tsx"
import { link } from "./route.ts"
import { StallForm } from "./StallForm.tsx"

const tones: Readonly<Record<string, Tone>> = {
  running: "good",
  success: "good",
  stalled: "bad",
  failed: "bad",
  defect: "bad",
  interrupted: "warn"
}

/** Effect calls a typed error a failure. But the application expects it, and nothing needs attention. */
const inWords = (outcome: string): string => (outcome === "failure" ? "expected error" : outcome)

export const StateBadge = ({ execution: { outcome, state } }: { readonly execution: Execution }) => (
  <Badge tone={tones[outcome ?? state]}>{inWords(outcome ?? state)}</Badge>
)

export const waitsOf = ({ key, waitsFor = [], waitsForKey }: Execution): string =>
  waitsForKey
    ? `key ${key}`
    : waitsFor.map(({ kind, name }) => (kind === "data" ? `data for ${name}` : `${kind} ${name}`)).join(", ")

/** Parents and children have the same engine, so the names of their queues differ only in the tag. */
const linkTo = ({ queue, tag }: Workflow, to: NonNullable<ExecutionEvent["child"]>) =>
  link("workflows", { queue: queue.name.slice(0, -tag.length) + to.workflow, execution: to.id })

/** What a resume repeats, keeps or skips. */
type How = { readonly steps: ReadonlyArray<string> } | { readonly keepPayload: true } | { readonly skipBackoff: true }

/** Returns a function that makes the props of a button. */
const actionsOn =
  ({ failureId, id, startedMillis }: ExecutionDetail, { name: queue }: Queue) =>
  (action: ExecutionAction, done: string | Message, how?: How): ActionProps<boolean> => ({
    target: [id, startedMillis, action === "resume" && failureId],
    run: (admin) => admin["Admin.changeExecution"]({ queue, id, action, failureId, startedMillis, ...how }),
    done: (isChanged) => (isChanged ? done : unchanged("The execution is no longer in that state."))
  })

const nameOf = ({ id, payload }: Execution): string => `the execution ${quoted(summary(payload) || id)}`

interface ButtonsProps {
  readonly execution: ExecutionDetail
  readonly queue: Queue
}

const StopButton = ({ execution, queue }: ButtonsProps) => {
  const [name, props] = [nameOf(execution), actionsOn(execution, queue)]
  const requested = madeReady(queue, "The interrupt is requested.", "A worker will run its compensations.")
  return execution.isInterrupting ? (
    <Action
      key="abort"
      class="danger"
      confirm={`End ${name} without undoing its other steps?`}
      {...props("abort", "It has ended.")}
    >
      End without compensations
    </Action>
  ) : (
    <Action
      key="interrupt"
      class="danger"
      confirm={`Undo the steps of ${name}, and end it?`}
      {...props("interrupt", requested)}
    >
      Interrupt
    </Action>
  )
}

const Buttons = ({ execution, queue }: ButtonsProps) => {
  const { backoffs, canKeepPayload, state, steps } = execution
  const name = nameOf(execution)
  const props = actionsOn(execution, queue)
  const resumes = (how?: How) =>
    props("resume", madeReady(queue, "The execution is ready.", "It continues as soon as possible."), how)
  if (state === "ended") {
    const confirm = `Delete ${name}? Its key then starts a new execution, whose steps have the same idempotency keys.`
    return (
      <p class="buttons">
        <Action key="remove" class="danger" confirm={confirm} {...props("remove", "Removed.")}>
          Remove
        </Action>
      </p>
    )
  }
  const choices = state === "failed" ? steps : undefined
  return (
    <p class="buttons">
      {choices?.map((step) => (
        <Action
          key={`step ${step}`}
          confirm={
            step === "none"
              ? `Resume ${name}? Is its code fixed?`
              : `Run “${step}” of ${name} again? Later steps stay done.`
          }
          {...resumes({ steps: [step] })}
        >
          {step === "none" ? "Resume without repeating a step" : `Repeat “${step}”`}
        </Action>
      ))}
      {(state === "failed" || state === "stalled") && choices === undefined && (
        <Action class="primary" {...resumes()}>
          {state === "failed" ? "Resume" : "Run now"}
        </Action>
      )}
      {state === "failed" && canKeepPayload && (
        <Action
          key="keep"
          confirm={`Resume ${name}, and ignore the fields that differ?`}
          {...resumes({ keepPayload: true })}
        >
          Resume with the child’s stored payload
        </Action>
      )}
      {state === "suspended" && backoffs !== undefined && (
        <Action key="skip" confirm={`Use the next attempt of ${name} now?`} {...resumes({ skipBackoff: true })}>
          Retry now
        </Action>
      )}
      <StopButton execution={execution} queue={queue} />
    </p>
  )
}

interface Scale {
  readonly from: number
  readonly until: number
}

const textOfTime = ({ endMillis, kind, outcome, startMillis }: ExecutionEvent, { from, until }: Scale): string => {
  if (outcome === "waiting")
    return endMillis === undefined ? `for ${duration(until - startMillis)}` : `ends ${relative(endMillis)}`
  if (endMillis === undefined) return "not awaited"
  if (kind === "sleep" && endMillis > until) return `up to ${duration(endMillis - startMillis)}`
  if (kind === "step" || kind === "sleep" || kind === "child") return duration(Math.max(1, endMillis - startMillis))
  return `after ${duration(Math.max(0, startMillis - from))}`
}

const Row = ({ event, scale, workflow }: { event: ExecutionEvent; scale: Scale; workflow: Workflow }) => {
  const { attempt = 1, child, endMillis, kind, name, outcome, startMillis, value } = event
  const percent = (millis: number) => 100 * Math.min(1, Math.max(0, (millis - scale.from) / (scale.until - scale.from)))
  // The journal does not say when a sleep has lost its race. So such a sleep shows only its beginning.
  const end =
    outcome === "waiting" ? scale.until : endMillis !== undefined && endMillis <= scale.until ? endMillis : startMillis
  const bar = { left: `${percent(startMillis)}%`, width: `${percent(end) - percent(startMillis)}%` }
  const tone = kind === "interrupt" ? "warn" : outcome === "waiting" ? "waiting" : (tones[outcome] ?? "muted")
  return (
    <li>
      <span>
        <span class="muted">{kind === "data" ? "step" : kind}</span>{" "}
        <strong>{child ? <a href={linkTo(workflow, child)}>{name}</a> : name}</strong>
        {attempt > 1 && <span class="muted"> attempt {attempt}</span>}{" "}
        {outcome !== "success" && outcome !== "none" && (
          <Badge tone={tones[outcome]}>{kind === "data" ? "waiting for data" : inWords(outcome)}</Badge>
        )}
      </span>
      <span class="track" aria-hidden="true">
        <span class={tone} style={bar} />
      </span>
      <time title={time(new Date(startMillis))}>{textOfTime(event, scale)}</time>
      {(value ?? null) !== null && <code class={tones[outcome] === "bad" ? "bad" : "muted"}>{text(value)}</code>}
    </li>
  )
}

const Timeline = ({ execution, workflow }: { readonly execution: ExecutionDetail; readonly workflow: Workflow }) => {
  const { endedMillis, eventCount, startedMillis, state, timeline } = execution
  if (timeline.length === 0) return null
  const isCut = timeline.length < eventCount
  const from = (isCut ? undefined : startedMillis) ?? timeline[0]!.startMillis
  // After a failure nothing more happens. The time since then would only make the steps tiny.
  const isStopped = state === "failed" || state === "stalled"
  const now = storeTime()
  const last = Math.max(
    ...timeline.map(({ endMillis = Infinity, startMillis }) => (endMillis <= now ? endMillis : startMillis))
  )
  const scale = { from, until: Math.max(from + 1, endedMillis ?? (isStopped ? last : Math.max(now, last))) }
  return (
    <>
      <h3>Timeline{isCut && `: the last ${count(timeline.length)} of ${count(eventCount)} events`}</h3>
      <ol class="timeline">
        {timeline.map((event, i) => (
          <Row key={i} event={event} scale={scale} workflow={workflow} />
        ))}
        <li class="axis" aria-hidden="true">
          <span>
            <small>0</small>
            <small>{duration(scale.until - from)}</small>
          </span>
        </li>
      </ol>
    </>
  )
}

interface Subject {
  readonly workflow: Workflow
  readonly seenAt: Moment | undefined
}

const Details = ({ execution, seenAt, workflow }: Subject & { readonly execution: ExecutionDetail }) => {
  const { failure, isInterrupting, key, outcome, parents, stall, state } = execution
  const [cause, ...rest] = failure?.split("\n") ?? []
  return (
    <>
      <Alert>
        {(state === "stalled" || state === "failed") && cause !== undefined ? (
          <>
            <strong>{cause}</strong>
            {rest.length > 0 && <br />}
            {rest.join(" ")}
          </>
        ) : undefined}
      </Alert>
      {outcome !== "success" && <Json title="Error" value={execution.result} />}
      <Facts
        facts={{
          State: (
            <>
              <StateBadge execution={execution} /> {isInterrupting && <Badge tone="warn">interrupt requested</Badge>}
            </>
          ),
          "Waiting for": waitsOf(execution) || undefined,
          [state === "ended" ? "Never undone" : "A failure undoes"]: execution.owed.join(", ") || undefined,
          "Open key":
            key === undefined ? undefined : <a href={link("workflows", { queue: workflow.queue.name, key })}>{key}</a>,
          Worker: execution.worker,
          Id: <code>{execution.id}</code>,
          Started: moment(execution.startedMillis),
          "Next run": moment(execution.nextMillis),
          Ended: moment(execution.endedMillis),
          Parent:
            parents.length > 0 &&
            parents.map((parent) => (
              <a key={parent.id} href={linkTo(workflow, parent)}>
                {parent.workflow}{" "}
              </a>
            ))
        }}
      />
      {workflow.queue.mayWrite && <Buttons execution={execution} queue={workflow.queue} />}
      {stall && (
        <StallForm key={JSON.stringify(stall)} name={nameOf(execution)} {...{ execution, seenAt, stall, workflow }} />
      )}
      <Timeline execution={execution} workflow={workflow} />
      <Json title="Payload" value={execution.payload} />
      {outcome === "success" && <Json title="Result" value={execution.result} />}
      <Failures title="Failed runs" failures={execution.failures} />
    </>
  )
}

export const ExecutionPanel = ({ back, id, seenAt, workflow }: Subject & { id: string; back: string }) => {
  const result = useValues({ queue: workflow.queue.name, id }, (admin, question) => admin["Admin.execution"](question))
  return (
    <Panel title={`Execution of ${workflow.name}`} back={back}>
      <Values result={result}>
        {(execution) =>
          execution === null ? (
            <Empty>No execution has the id or the idempotency key “{id}”. It may have expired.</Empty>
          ) : (
            <Details execution={execution} seenAt={seenAt} workflow={workflow} />
          )
        }
      </Values>
    </Panel>
  )
}
