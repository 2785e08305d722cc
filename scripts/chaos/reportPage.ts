/** Makes a web page of a chaos run: what the clients got in each second, and when which faults lasted. One file, no scripts. */
import type * as RaftChaos from "../../packages/backends/test/raft/chaos/chaos.ts"
import type { Row } from "../../packages/server/src/cli/output.ts"

type Report = Pick<RaftChaos.Report, "timeline" | "wrong">

/** What a run has found, for people. */
export interface Findings {
  readonly report: Report
  /** A row for each kind of fault. */
  readonly rows: ReadonlyArray<Row>
  readonly totals: string
  /** What holds if nothing is wrong. */
  readonly verdict: string
}

const width = 1000
const height = 160

interface Line {
  readonly name: string
  readonly color: string
  readonly values: ReadonlyArray<number>
}

const text = (value: unknown): string =>
  String(value).replace(/[&<>"]/g, (character) => `&#${character.charCodeAt(0)};`)

/** Returns where a time is in the plots, which run from left to right. */
const positionIn =
  ({ timeline }: Report) =>
  (second: number): number =>
    Math.round((second / Math.max(1, timeline.seconds.length - 1)) * width)

/** Shades the times of the faults. All plots use it. */
const shades = (report: Report): string => {
  const x = positionIn(report)
  const rectangles = report.timeline.faults.map(
    ({ fromMillis, kind, toMillis }) =>
      `<rect x="${x(fromMillis / 1000)}" width="${Math.max(1, x((toMillis - fromMillis) / 1000))}" height="${height}" class="fault"><title>${text(kind)}</title></rect>`
  )
  return `<svg width="0" height="0" style="position:absolute;width:0;border:0"><defs><g id="faults">${rectangles.join("")}</g></defs></svg>`
}

const plot = (title: string, unit: string, lines: ReadonlyArray<Line>, report: Report): string => {
  const x = positionIn(report)
  const most = Math.max(1, ...lines.flatMap(({ values }) => values))
  const points = ({ values }: Line) =>
    values.map((value, i) => `${x(i)},${Math.round(height - (value / most) * height)}`).join(" ")
  return `<figure><figcaption>${text(title)}, up to ${`${Math.round(most)} ${text(unit)}`.trim()}: ${lines
    .map(({ color, name }) => `<b style="color:${color}">${text(name)}</b>`)
    .join(", ")}</figcaption>
<svg viewBox="0 0 ${width} ${height}" role="img" aria-label="${text(title)}"><use href="#faults"/>${lines
    .map((line) => `<polyline points="${points(line)}" style="stroke:${line.color}"/>`)
    .join("")}</svg></figure>`
}

const row = (cells: ReadonlyArray<unknown>): string =>
  `<tr>${cells.map((cell) => `<td>${text(cell)}</td>`).join("")}</tr>`

export const reportPage = ({ report, rows, totals, verdict }: Findings, title: string): string => {
  const { timeline, wrong } = report
  const { seconds } = timeline
  const values = (get: (second: (typeof seconds)[number]) => number) => seconds.map(get)
  return `<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width"><title>Weft under faults</title>
<style>
:root { color-scheme: light dark; font: 16px/1.45 system-ui; }
body { max-width: 62em; margin: 2em auto; padding: 0 1em; }
svg { width: 100%; border-bottom: 1px solid #8888; }
polyline { fill: none; stroke-width: 1.5; vector-effect: non-scaling-stroke; }
.fault { fill: #d0662a; opacity: 0.13; }
figure { margin: 1.5em 0; }
td { padding: 0.2em 1.5em 0.2em 0; }
</style>
<h1>Weft under faults</h1>
<p>${text(title)}, ${Math.round(seconds.length / 6) / 10} minutes. ${
    wrong.length === 0 ? text(verdict) : `<strong>Wrong: ${text(wrong.join("; "))}</strong>`
  }</p>
${shades(report)}
${plot(
  "Operations per second",
  "",
  [
    { name: "acknowledged", color: "#1f8f8a", values: values((second) => second.operations) },
    { name: "refused or unknown", color: "#d0662a", values: values((second) => second.failures) }
  ],
  report
)}
${plot(
  "Time of an operation",
  "ms",
  [
    { name: "p99", color: "#7a8fd0", values: values((second) => second.p99Millis) },
    { name: "median", color: "#1f8f8a", values: values((second) => second.medianMillis) }
  ],
  report
)}
<p>The shaded times have a fault. ${text(totals)}</p>
<table>
${[Object.keys(rows[0] ?? {}), ...rows.map(Object.values)].map(row).join("\n")}
</table></html>
`
}
