/** Keeps the newest results of each benchmark in `results/latest.jsonl`, and shows them in the documents. */
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { benchmarks } from "./benchmarks.ts"
import { type Figure, goalText, number, ratiosOf, type Result, units } from "./report.ts"
import { readmeRows, type Row } from "./summary.ts"

/** `measured` is the day, as in 2026-12-24. */
type Line = Omit<Result, "verdicts" | "peerDetails"> &
  Partial<Pick<Result, "peerDetails">> & { readonly measured: string }

const data = join(import.meta.dirname, "results", "latest.jsonl")

export const readLines = (): ReadonlyArray<Line> =>
  readFileSync(data, "utf8")
    .split("\n")
    .filter((line) => line !== "")
    .map((line) => JSON.parse(line) as Line)

/** If the best run is this many times the worst, the median alone would mislead. */
const WIDE = 1.2

/** The median of a ratio, or its range if the runs differ much. */
const summaryOf = (figure: Figure | null | undefined): ReadonlyArray<number> => {
  if (!figure) return []
  const { max, median, min } = figure
  return max > WIDE * min ? [min, max] : [median]
}

const times = (factor: number): string => `${factor >= 10 ? number(factor) : factor.toPrecision(2)}x`

const ratio = (figure: Figure | null | undefined): string => summaryOf(figure).map(times).join(" to ")

/** Says "2.0x slower" for a speed of 0.5. */
const inWords = (speeds: ReadonlyArray<number>): string => {
  const isSlower = speeds.some((speed) => speed < 1)
  if (isSlower && speeds.some((speed) => speed >= 1)) return speeds.map((speed) => inWords([speed])).join(" to ")
  const factors = (isSlower ? speeds.map((speed) => 1 / speed).toReversed() : speeds).map(times).join(" to ")
  return factors === "1.0x" ? "on par" : `${factors} ${isSlower ? "slower" : "faster"}`
}

/** The details that the table shows. `latest.jsonl` has all. */
const shown = ["attempts", "roundTrips", "messages", "wireBytes", "allocatedBytes", "peakMegabytes"]

/** Weft's counts that its peer has, too. */
const countsBeside = ({ attempts, details, peerDetails }: Line): string =>
  shown
    .flatMap((name) => {
      const [ours, peer] = [name === "attempts" ? attempts : details[name], peerDetails?.[name]]
      return ours && peer ? [`${name} ${number(ours.median)} (${number(peer.median)})`] : []
    })
    .join(", ")

const tableRow = (line: Line): string => {
  const { benchmark, measured, ours, peer, unit, workload } = line
  const ratios = ratiosOf(line).map(ratio)
  return `| ${[benchmark, workload, number(ours.median) + units[unit], peer?.name ?? "", ...ratios, goalText(line), countsBeside(line), measured].join(" | ")} |`
}

const find = (lines: ReadonlyArray<Line>, benchmark: string, workload: string): Line | undefined =>
  lines.find((line) => line.benchmark === benchmark && line.workload === workload)

/** The kept result of the same workload. */
export const lastOf = ({ benchmark, workload }: Result): Line | undefined => find(readLines(), benchmark, workload)

/** Replaces the table between the two comments `speed` of a document. A row without results is left out. */
export const withSummary = (document: string, rows: ReadonlyArray<Row>, lines: ReadonlyArray<Line>): string => {
  const filled = rows.flatMap(({ benchmark, text, workloads }) => {
    const found = workloads.flatMap((workload) => find(lines, benchmark, workload) ?? [])
    return found.length === workloads.length ? [{ text, found }] : []
  })
  const speeds = (found: ReadonlyArray<Line>) => found.map(({ ratioPeer }) => inWords(summaryOf(ratioPeer)))
  const days = filled.flatMap(({ found }) => found.map(({ measured }) => measured)).sort()
  const table = `| workload | store | compared with | Weft is |
| --- | --- | --- | --- |
${filled.map(({ found, text }) => `| ${[...text, speeds(found).join("; ")].join(" | ")} |`).join("\n")}

Measured ${days[0] === days.at(-1) ? `on ${days[0]}` : `between ${days[0]} and ${days.at(-1)}`}.`
  return document.replace(/(?<=<!-- speed -->\n\n).*(?=\n\n<!-- speed -->)/s, () => table)
}

/** Replaces the results of these workloads of a benchmark, and drops those that are not among all its `workloads`. */
export const keep = (name: string, workloads: ReadonlyArray<string>, results: ReadonlyArray<Result>): void => {
  const measured = new Date().toISOString().slice(0, 10)
  const old = readLines()
  const fresh = results.map(({ verdicts: _, ...result }) => ({ ...result, measured }))
  const lines = Object.keys(benchmarks).flatMap((each) =>
    each === name
      ? workloads.flatMap((workload) => find([...fresh, ...old], name, workload) ?? [])
      : old.filter(({ benchmark }) => benchmark === each)
  )
  writeFileSync(data, lines.map((line) => `${JSON.stringify(line)}\n`).join(""))
  const text = `# Latest results

After \`npm ci\`, \`npm run bench\` writes this table. The [README](../README.md) says what each benchmark measures. Above 1x, Weft is faster. A speed is the median of three runs, or their range if they differ by over a fifth. Rows come from different runs and machines, so compare only ratios. Benchmarks without a row have not been measured with today's engine. \`latest.jsonl\` has all counts, and the versions.

| benchmark | workload | Weft | peer | speed over the peer | speed over the limit | goal | counts (the peer's) | measured |
| --- | --- | --- | --- | --- | --- | --- | --- | --- |
${lines.map(tableRow).join("\n")}
`
  writeFileSync(join(import.meta.dirname, "results", "README.md"), text)
  const readme = join(import.meta.dirname, "..", "README.md")
  writeFileSync(readme, withSummary(readFileSync(readme, "utf8"), readmeRows, lines))
}
