/** The first screen of the dashboard: is anything wrong? */
import type { Status } from "../src/protocol/operators/AdminResponses.ts"
import { headline } from "../src/protocol/operators/problemLine.ts"
import { Collections } from "./Data.tsx"
import { some } from "./format.ts"
import { RunsPlot, useStats } from "./History.tsx"
import { Queues } from "./Jobs.tsx"
import { Card, Heading, notify } from "./parts.tsx"
import { linkOf } from "./problemLinks.ts"
import type { Params } from "./route.ts"
import { AllWorkflows } from "./Workflows.tsx"

/** A problem's advice has its commands in backticks, as `weft problems` prints them. */
const partsOf = (advice = ""): ReadonlyArray<string> => advice.split(/`(weft [^`]+)`/)

const withCommands = (advice: string | undefined) =>
  partsOf(advice).map((part, i) => (i % 2 === 0 ? part : <kbd key={i}>{part}</kbd>))

/** Without HTTPS a page has no clipboard, so the person must copy the command from a prompt. */
const copy = async (command: string): Promise<void> => {
  try {
    await navigator.clipboard.writeText(command)
    notify({ text: `Copied: ${command}`, tone: "good" })
  } catch {
    prompt("Copy this command:", command)
  }
}

/** The text of a link is hard to select. */
const CopyButtons = ({ advice }: { readonly advice: string | undefined }) => (
  <p class="buttons">
    {partsOf(advice)
      .filter((_, i) => i % 2 === 1)
      .map((command) => (
        <button key={command} type="button" title={command} onClick={() => copy(command)}>
          Copy “{command.split(" ", 3).join(" ")}”
        </button>
      ))}
  </p>
)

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
          Nothing is failing or overdue, and the store is responding.
          {status.user !== undefined && " This covers only what you can read."}
        </p>
      )}
      {problems.map((problem, i) => (
        <div key={i} class="problem">
          <a href={linkOf(problem, status)}>
            <span class={problem.level === "error" ? "dot bad" : "dot warn"} role="img" aria-label={problem.level} />
            <div>
              {problem.cause !== undefined && <code>{problem.cause}</code>}
              <strong>{headline(problem)}</strong> <span class="muted">{withCommands(problem.detail)}</span>
            </div>
          </a>
          <CopyButtons advice={problem.detail} />
        </div>
      ))}
    </section>
  )
}

export const Overview = ({ params, status }: { readonly status: Status; readonly params: Params }) => {
  const { problem, value: stats } = useStats("queue", params)
  return (
    <>
      <Heading title="Overview" />
      <Problems status={status} />
      {status.queues.length > 0 && (
        <>
          <RunsPlot view="overview" params={params} stats={stats} problem={problem} />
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
