/** Shows what all processes have reported: plots for up to a week, and the columns of a table with their figures. */
import { type Stats, type NameStats, Span, type WorkKind } from "../src/protocol/operators/ReportResponses.ts"
import { type CallResult, usePoll } from "./client.ts"
import { shortNumber, time } from "./format.ts"
import { Alert, type Column, When } from "./parts.tsx"
import { type Line, Plot, Sparkline } from "./Plot.tsx"
import { link, type Params, type View } from "./route.ts"

const spans: Record<Span, { readonly title: string; readonly step: string }> = {
  minutes: { title: "10 min", step: "10 seconds" },
  hour: { title: "hour", step: "minute" },
  day: { title: "day", step: "10 minutes" },
  week: { title: "week", step: "hour" }
}

export const spanOf = (params: Params): Span => Span.literals.find((span) => span === params.span) ?? "hour"

export const useStats = (kind: WorkKind, params: Params, name?: string, job?: string): CallResult<Stats> => {
  const question = { span: spanOf(params), kind, name, job }
  return usePoll(question, (admin) => admin["Admin.stats"](question))
}

interface Props {
  readonly view: View
  readonly params: Params
  readonly stats: Stats | undefined
  /** Why `stats` are missing or outdated. */
  readonly problem?: string | undefined
}

export const Spans = ({ params, view }: Omit<Props, "stats">) => (
  <nav class="spans" aria-label="Time">
    {Span.literals.map((span) => (
      <a key={span} href={link(view, { ...params, span })} aria-current={span === spanOf(params) ? "true" : undefined}>
        {spans[span].title}
      </a>
    ))}
  </nav>
)

export const timesOf = (stats: Stats | undefined): ReadonlyArray<number> =>
  stats?.calls.map((_, step) => (stats.startMillis + step * stats.stepMillis) / 1000) ?? []

/** Says since when the name with most failures has had them. */
const Began = ({ stats }: Pick<Props, "stats">) => {
  const { callsByStep = [], errorsSinceMillis: since, name } = stats?.rows[0] ?? {}
  if (stats === undefined || since === undefined) return null
  // Jobs that keep failing run seldom. Only a call that has succeeded shows that the failures did not begin earlier.
  const isKnown = callsByStep.slice(0, (since - stats.startMillis) / stats.stepMillis).some((calls) => calls > 0)
  return (
    <p class="began">
      Failures of {name} started {isKnown ? "at" : "at or before"} {time(new Date(since)).slice(0, 16)} (
      <When millis={since} />)
    </p>
  )
}

export const CallsPlot = ({ lines, what, ...props }: Props & { what: string; lines: ReadonlyArray<Line> }) => {
  // Before the first report of the present step, the plot would look as if all work had just stopped.
  const end = props.stats?.calls.at(-1) === 0 ? -1 : undefined
  return (
    <Plot
      title={`${what} per ${spans[spanOf(props.params)].step}`}
      unit=""
      times={timesOf(props.stats).slice(0, end)}
      lines={lines.map((line) => ({ ...line, values: line.values.slice(0, end) }))}
    >
      <Spans {...props} />
      <Began {...props} />
      <Alert>{props.problem}</Alert>
    </Plot>
  )
}

export const RunsPlot = (props: Props) => {
  const { calls = [], errors = [] } = props.stats ?? {}
  const lines = [
    { label: "succeeded", color: "--line-1", values: calls.map((count, step) => count - errors[step]!) },
    { label: "failed", color: "--line-3", values: errors }
  ]
  return <CallsPlot {...props} what="Job runs" lines={lines} />
}

/** Two digits, because the histograms are no more exact. */
const roughly = (millis: number | undefined) =>
  millis === undefined
    ? undefined
    : millis < 1_000
      ? `${Number(millis.toPrecision(2))} ms`
      : `${Number((millis / 1000).toPrecision(2))} s`

export const figureColumns = <A,>(statsOf: (row: A) => NameStats | undefined) => {
  const column = (title: string, more: string, show: (row: NameStats) => ReturnType<Column<A>["cell"]>): Column<A> => ({
    title,
    class: `number ${more}`,
    cell: (row) => {
      const stats = statsOf(row)
      return (stats && show(stats)) ?? <span class="muted">–</span>
    }
  })
  return {
    calls: column("calls", "", ({ calls, callsByStep }) => (
      <>
        <Sparkline values={callsByStep} /> <span class="figure">{shortNumber(calls)}</span>
      </>
    )),
    errors: column("failures", "", ({ errors }) => (
      <span class={errors > 0 ? "bad" : "muted"}>{shortNumber(errors)}</span>
    )),
    expectedErrors: column("expected errors", "extra", ({ expectedErrors }) => (
      <span class="muted">{shortNumber(expectedErrors)}</span>
    )),
    attempts: column("attempts / call", "extra", ({ attempts, calls }) => shortNumber(attempts / Math.max(1, calls))),
    roundTrips: column("round trips", "extra", ({ roundTrips }) => shortNumber(roundTrips)),
    p50: column("p50", "extra", ({ p50 }) => roughly(p50)),
    p99: column("p99", "extra", ({ p99 }) => roughly(p99))
  }
}
