/** The view "Workflows" of the dashboard: all workflows, and the executions of one. */
import * as Effect from "effect/Effect"
import { useState } from "preact/hooks"
import {
  type Execution,
  ExecutionState,
  type Moment,
  type Queue,
  type Status,
  type Workflow
} from "../src/protocol/operators/AdminResponses.ts"
import { BulkAction } from "./Bulk.tsx"
import { askOnce } from "./client.ts"
import { ExecutionPanel, StateBadge, waitsOf } from "./ExecutionPanel.tsx"
import { count, some } from "./format.ts"
import { Controls } from "./Jobs.tsx"
import { holdOf } from "./lists.ts"
import { summaryAmong } from "./naming.ts"
import { madeReady } from "./outcomes.ts"
import { Action, Card, type Column, Empty, Heading, Id, PagedTable, Short, Table, Tabs, When } from "./parts.tsx"
import { go, link, type Params } from "./route.ts"
import { useValues, Values } from "./secrets.tsx"

const needsAttention = (state: ExecutionState) => state === "stalled" || state === "failed"

export const AllWorkflows = ({ workflows }: Pick<Status, "workflows">) => {
  const counted = (state: keyof Workflow["counts"], more = ""): Column<Workflow> => ({
    title: state,
    class: `number ${more}`,
    cell: ({ counts, queue }) => (
      <a
        class={counts[state] === 0 ? "muted" : needsAttention(state) ? "bad strong" : "plain"}
        href={link("workflows", { queue: queue.name, state })}
      >
        {count(counts[state])}
      </a>
    )
  })
  const named: Column<Workflow> = {
    title: "workflow",
    cell: ({ name, queue }) => (
      <>
        {name} <Controls queue={queue} />
      </>
    )
  }
  const errors: Column<Workflow> = {
    title: "ended with an error",
    class: "number",
    cell: ({ errors, queue }) => (
      <a
        class={errors.count === 0 ? "muted" : "strong"}
        href={link("workflows", { queue: queue.name, state: "ended" })}
      >
        {errors.among === 0 ? "0" : `${errors.count} of the last ${errors.among}`}
      </a>
    )
  }
  return (
    <Table
      rows={workflows}
      columns={[
        named,
        counted("ready", "extra"),
        counted("running", "extra"),
        counted("suspended"),
        counted("stalled"),
        counted("failed"),
        errors
      ]}
      keyOf={({ queue }) => queue.name}
      linkOf={({ queue }) => link("workflows", { queue: queue.name })}
      empty="There are no workflows. A workflow appears after its first execution starts."
    />
  )
}

interface BulkProps {
  readonly workflow: Workflow
  readonly seenAt: Moment | undefined
  readonly disabled: boolean
}

const whyNotResumed = "have changed meanwhile, or you must open each and choose its step."

const ResumeFailed = ({ disabled, seenAt, workflow: { counts, name, queue } }: BulkProps) => {
  const title = (n: number) => `Resume ${some(n, "failed execution")} of ${name}`
  return (
    <BulkAction
      class="primary"
      title={title}
      count={() => Effect.succeed({ count: counts.failed, seenAt })}
      confirm={(n) => `${title(n)}?`}
      target={name}
      disabled={disabled}
      run={(bulk) => (admin) => admin["Admin.resumeFailed"]({ queue: queue.name, ...bulk })}
      done={(n, counted) =>
        n < counted
          ? madeReady(queue, `Resumed ${some(n, "execution")}. The others ${whyNotResumed}`)
          : madeReady(queue, `Resumed ${some(n, "execution")}.`, "They start within the limits of the workflow.")
      }
      ifNone={`Those executions ${whyNotResumed}`}
    >
      Resume all failed
    </BulkAction>
  )
}

const InterruptKey = ({
  disabled,
  openKey: key,
  workflow: { name, queue }
}: Omit<BulkProps, "seenAt"> & { readonly openKey: string }) => (
  <BulkAction
    class="danger"
    target={[name, key]}
    count={(admin) => admin["Admin.countOfKey"]({ queue: queue.name, key })}
    title={() => `Interrupt the key “${key}” of ${name}`}
    confirm={(n) => `Undo and end ${some(n, "execution")} of ${name} with the key “${key}”?`}
    disabled={disabled}
    run={(bulk) => (admin) => admin["Admin.interruptKey"]({ queue: queue.name, key, ...bulk })}
    done={(n) => madeReady(queue, `Interrupted ${some(n, "execution")}.`)}
    ifNone="Those executions have ended meanwhile."
  >
    Interrupt all of this key
  </BulkAction>
)

const PauseButton = ({ queue }: { readonly queue: Queue }) => {
  const action = holdOf(queue) === undefined ? "pause" : "resume"
  return (
    <Action
      target={action}
      run={(admin) => admin["Admin.changeQueue"]({ queue: queue.name, action })}
      done={() => (action === "pause" ? "Paused. Active runs continue." : "Unpaused.")}
    >
      {action === "pause" ? "Pause" : "Unpause"}
    </Action>
  )
}

const columnsOf = (state: ExecutionState | "any", rows: ReadonlyArray<Execution>): ReadonlyArray<Column<Execution>> => {
  const when = (title: string, field: `${"started" | "next" | "ended"}Millis`, more = ""): Column<Execution> => ({
    title,
    class: `number ${more}`,
    cell: (row) => <When millis={row[field]} />
  })
  const cause: Column<Execution> = {
    title: "cause",
    class: "wide",
    cell: (row) => <span class="bad">{row.failure?.split("\n")[0]}</span>
  }
  const more: Record<typeof state, ReadonlyArray<Column<Execution>>> = {
    any: [
      { title: "state", cell: (row) => <StateBadge execution={row} /> },
      { title: "waiting for", class: "wide", cell: waitsOf },
      when("started", "startedMillis", "extra")
    ],
    ready: [when("started", "startedMillis")],
    running: [when("started", "startedMillis")],
    suspended: [{ title: "waiting for", class: "wide", cell: waitsOf }, when("started", "startedMillis", "extra")],
    stalled: [cause, when("next run", "nextMillis", "extra")],
    failed: [cause, when("started", "startedMillis", "extra")],
    ended: [{ title: "outcome", cell: (row) => <StateBadge execution={row} /> }, when("ended", "endedMillis", "extra")]
  }
  const summary = summaryAmong(rows.map(({ payload }) => payload))
  // An id is a hash, so the payload says more to people.
  return [
    { title: "payload", class: "wide half", cell: ({ id, payload }) => <Short text={summary(payload) || id} /> },
    ...more[state],
    { title: "execution", class: "id extra", cell: ({ id }) => <Id id={id} /> }
  ]
}

const Executions = ({
  disabled,
  here,
  state,
  workflow
}: Omit<BulkProps, "seenAt"> & { state: ExecutionState; here: Params }) => {
  const { mayWrite, name: queue } = workflow.queue
  const { cursor, key } = here
  const result = useValues({ queue, state, key, cursor }, (admin, question) => admin["Admin.executions"](question))
  return (
    <Values result={result}>
      {({ next, rows }) => (
        <>
          {mayWrite && key !== undefined && rows.length > 0 && (
            <div class="toolbar">
              <InterruptKey workflow={workflow} openKey={key} disabled={disabled} />
            </div>
          )}
          <PagedTable
            view="workflows"
            here={here}
            next={next}
            rows={rows}
            columns={columnsOf(key === undefined ? state : "any", rows)}
            keyOf={({ id }) => id}
            linkOf={({ id }) => link("workflows", { ...here, execution: id })}
            empty={
              key !== undefined
                ? `No open execution has the key “${key}”.`
                : state === "ended"
                  ? "No execution has ended, or they have expired."
                  : `No execution is ${state}.`
            }
          />
        </>
      )}
    </Values>
  )
}

/** Whether a text names no execution, but an open key that has some. */
const isOnlyOpenKey = async (queue: string, text: string): Promise<boolean> => {
  const { value: execution } = await askOnce((admin) => admin["Admin.execution"]({ queue, id: text }))
  if (execution !== null) return false
  const { value: ofKey } = await askOnce((admin) => admin["Admin.executions"]({ queue, state: "ready", key: text }))
  return ofKey !== undefined && ofKey.rows.length > 0
}

const Search = ({ here, onType, typed }: { here: Params; typed: string; onType: (typed: string) => void }) => (
  <form
    class="search"
    role="search"
    onSubmit={async (event) => {
      event.preventDefault()
      const [text, from] = [typed.trim(), location.hash]
      onType("")
      const isOfKey = event.submitter?.getAttribute("name") === "key" || (await isOnlyOpenKey(here.queue!, text))
      // The person may have gone elsewhere meanwhile.
      if (location.hash !== from) return
      go(link("workflows", isOfKey ? { ...here, key: text, cursor: undefined } : { ...here, execution: text }))
    }}
  >
    <input
      type="search"
      required
      aria-label="Idempotency key or id, or open key"
      placeholder="Idempotency key or id, or open key"
      value={typed}
      onInput={({ currentTarget }) => onType(currentTarget.value)}
    />
    <button type="submit">Find</button>
    <button type="submit" name="key">
      List by open key
    </button>
  </form>
)

const OneWorkflow = ({ params, seenAt, workflow }: Omit<BulkProps, "disabled"> & { readonly params: Params }) => {
  const { counts, errors, name, queue } = workflow
  // Chosen once, so that the list does not change under the reader's eyes.
  const [first] = useState(
    (["failed", "stalled", "suspended", "running", "ready"] as const).find((each) => counts[each] > 0)
  )
  const state = ExecutionState.literals.find((each) => each === params.state) ?? first ?? "ended"
  const here = { ...params, state, execution: undefined }
  const [typed, setTyped] = useState("")
  // A text in the search would look as if it narrowed these actions.
  const bulk = { workflow, disabled: typed !== "" }
  const tabs = ExecutionState.literals.map((each) => ({
    title: each,
    to: link("workflows", { queue: queue.name, state: each }),
    isCurrent: each === state && params.key === undefined,
    count: each === "ended" ? (errors.count > 0 ? some(errors.count, "recent error") : undefined) : count(counts[each]),
    tone: each !== "ended" && needsAttention(each) && counts[each] > 0 ? ("bad" as const) : undefined
  }))
  return (
    <>
      <Heading
        title={params.key === undefined ? name : `${name}: key “${params.key}”`}
        note={<Controls queue={queue} />}
      >
        {queue.mayWrite && params.key === undefined && counts.failed > 0 && <ResumeFailed {...bulk} seenAt={seenAt} />}
        {queue.mayWrite && <PauseButton queue={queue} />}
      </Heading>
      <Card>
        <Tabs tabs={tabs} />
        <Search here={here} typed={typed} onType={setTyped} />
        <Executions {...bulk} state={state} here={here} />
      </Card>
      {params.execution !== undefined && (
        <ExecutionPanel
          key={params.execution}
          workflow={workflow}
          id={params.execution}
          seenAt={seenAt}
          back={link("workflows", here)}
        />
      )}
    </>
  )
}

export const Workflows = ({
  params,
  status: { seenAt, workflows }
}: {
  readonly status: Status
  readonly params: Params
}) => {
  if (params.queue === undefined) {
    return (
      <>
        <Heading title="Workflows" />
        <Card>
          <AllWorkflows workflows={workflows} />
        </Card>
      </>
    )
  }
  const workflow = workflows.find(({ queue }) => queue.name === params.queue)
  if (workflow === undefined) return <Empty>There is no workflow “{params.queue}” that you can read.</Empty>
  return <OneWorkflow key={params.queue} workflow={workflow} seenAt={seenAt} params={params} />
}
