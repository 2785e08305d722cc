/** The first screen of the web page: is anything wrong? */
import type { ExecutionState, Problem, Status } from "../src/protocol/AdminAnswers.ts"
import { Collections } from "./Data.tsx"
import { some } from "./format.ts"
import { RunsPlot, useStats } from "./History.tsx"
import { Queues } from "./Jobs.tsx"
import { Card, Heading } from "./parts.tsx"
import { link, type Params } from "./route.ts"
import { AllWorkflows } from "./Workflows.tsx"

const workflowOf = ({ collection }: Problem, { workflows }: Status) =>
  workflows.find(({ queue }) => queue.name === collection)

const executionStates: Partial<Record<Problem["kind"], ExecutionState>> = {
  failedExecutions: "failed",
  stalledExecutions: "stalled",
  neverUndone: "ended",
  workflowDefects: "ended",
  lostWorker: "running",
  longJob: "running"
}

const linkOf = (problem: Problem, status: Status): string => {
  const [{ collection, kind }, { queues, user }] = [problem, status]
  if (workflowOf(problem, status))
    return link("workflows", { queue: collection, state: executionStates[kind] ?? "ready" })
  if (kind === "hotKey") return link("conflicts", { key: problem.key })
  if (kind === "longLock") return link("locks")
  if (kind === "clock") return link("clients")
  if (kind === "store" || kind === "refusals") return link(user === undefined ? "load" : "overview")
  if (kind === "inbox")
    return queues.some(({ name }) => name === collection) ? link("jobs", { queue: collection }) : link("overview")
  if (status.collections.some((each) => each.name === collection && each.kind === "DJobs"))
    return link("data", { name: collection })
  if (kind === "deadJobs") return link("jobs", { queue: collection, state: "dead" })
  if (kind === "failingJobs") return link("jobs", { queue: collection, state: "failing" })
  if (kind === "lostWorker" || kind === "longJob") return link("jobs", { queue: collection, state: "active" })
  if (kind === "lateJobs" || kind === "pausedQueue") return link("jobs", { queue: collection, state: "waiting" })
  return link("data", { name: collection, part: kind === "deadLetters" ? "dead" : undefined })
}

const Problems = ({ status }: { readonly status: Status }) => {
  const { problems } = status
  const tone = problems.length === 0 ? "good" : problems[0]!.level === "error" ? "bad" : "warn"
  return (
    <section class={`card health ${tone}`} aria-label="Problems">
      <h2>
        {problems.length === 0
          ? "Nothing is wrong"
          : `${some(problems.length, "thing")} need${problems.length === 1 ? "s" : ""} attention`}
      </h2>
      {problems.length === 0 && (
        <p class="muted">
          No job is dead, failing or late, no subscriber is behind, no lock is stuck, and the store answers.
          {status.user !== undefined && " This covers only what you may read."}
        </p>
      )}
      {problems.map((problem, i) => (
        <a key={i} href={linkOf(problem, status)}>
          <span class={problem.level === "error" ? "dot bad" : "dot warn"} role="img" aria-label={problem.level} />
          <strong>
            {problem.collection !== undefined &&
              problem.key === undefined &&
              `${workflowOf(problem, status)?.name ?? problem.collection}: `}
            {problem.message}
          </strong>
          <span class="muted">{problem.detail}</span>
        </a>
      ))}
    </section>
  )
}

export const Overview = ({ params, status }: { readonly status: Status; readonly params: Params }) => {
  const stats = useStats("queue", params)
  return (
    <>
      <Heading title="Overview" />
      <Problems status={status} />
      {status.queues.length > 0 && (
        <>
          <RunsPlot view="overview" params={params} stats={stats} />
          <Card title="Queues">
            <Queues queues={status.queues} stats={stats} />
          </Card>
        </>
      )}
      {status.workflows.length > 0 && (
        <Card title="Workflows">
          <AllWorkflows workflows={status.workflows} />
        </Card>
      )}
      <Card title="Data">
        <Collections collections={status.collections} />
      </Card>
    </>
  )
}
