/** Makes a web page of a chaos run: what the clients got in each second, and when which faults lasted. One file, no scripts. */
import type { Report } from "@weft/backends/testing/RaftChaos"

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

export const reportPage = (report: Report, title: string): string => {
  const { counts, faults, newLeaderMillis, operations, timeline, wrong } = report
  const { seconds } = timeline
  const values = (get: (second: (typeof seconds)[number]) => number) => seconds.map(get)
  const latencies = values(({ p99Millis }) => p99Millis).toSorted((a, b) => a - b)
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
    wrong.length === 0
      ? "Nothing that was acknowledged is lost, nothing counts twice, and no read was stale."
      : `<strong>Wrong: ${text(wrong.join("; "))}</strong>`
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
    { name: "99 of 100", color: "#7a8fd0", values: values((second) => second.p99Millis) },
    { name: "median", color: "#1f8f8a", values: values((second) => second.medianMillis) }
  ],
  report
)}
<p>The shaded times have a fault.</p>
<table>
${row(["Acknowledged operations", operations])}
${row(["Refused", counts.refused])}
${row(["Without a response", counts.unknown])}
${row(["99 of 100 operations, in half of the seconds", `${latencies[latencies.length >> 1] ?? 0} ms`])}
${row(["New leader after a kill, median", `${newLeaderMillis.median} ms`])}
${row(["New leader after a kill, longest", `${newLeaderMillis.longest} ms`])}
${Object.entries(faults)
  .map(([kind, count]) => row([`Faults: ${kind}`, count]))
  .join("\n")}
</table></html>
`
}
