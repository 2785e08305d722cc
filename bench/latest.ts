/** Keeps the newest published results in `results/latest.jsonl`, and shows them in the documents. */
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { root } from "../scripts/files.ts"
import { chartOf } from "./chart.ts"
import { published, readmeRows, type Row } from "./published.ts"
import { type Figure, goalText, number, type Result, times, units } from "./report.ts"

/** `measured` is the day, as in 2026-12-24. */
type Line = Omit<Result, "verdicts"> & { readonly measured: string }

const data = join(import.meta.dirname, "results", "latest.jsonl")

export const readLines = (): ReadonlyArray<Line> =>
  readFileSync(data, "utf8")
    .split("\n")
    .filter((line) => line !== "")
    .map((line) => JSON.parse(line) as Line)

const range = ({ max, min }: Figure): string => `${times(min)} to ${times(max)}`

/** The details that the table shows. `latest.jsonl` has all. */
const shown = ["attempts", "roundTrips", "messages", "wireBytes", "allocatedBytes", "peakMegabytes"]

/** Weft's counts that its peer has, too. */
const countsBeside = ({ attempts, details, peerDetails }: Line): string =>
  shown
    .flatMap((name) => {
      const [ours, peer] = [name === "attempts" ? attempts : details[name], peerDetails[name]]
      return ours && peer ? [`${name} ${number(ours.median)} (${number(peer.median)})`] : []
    })
    .join(", ")

const tableOf = (heads: ReadonlyArray<string>, rows: ReadonlyArray<ReadonlyArray<string>>): string =>
  [heads, heads.map(() => "---"), ...rows].map((cells) => `| ${cells.join(" | ")} |`).join("\n")

const find = (lines: ReadonlyArray<Line>, benchmark: string, workload: string): Line | undefined =>
  lines.find((line) => line.benchmark === benchmark && line.workload === workload)

/** The kept result of the same workload. */
export const lastOf = ({ benchmark, workload }: Result): Line | undefined => find(readLines(), benchmark, workload)

/** Says when, and with what, these results were measured. */
const originOf = (lines: ReadonlyArray<Line>): string => {
  const all = (of: (line: Line) => unknown): string => [...new Set(lines.map(of))].join(" and ")
  const node = all(({ versions }) => versions["node"])
  return `Measured on ${all(({ measured }) => measured)}, with Node ${node} on ${all(({ cores }) => cores)} cores.`
}

/** A row without a result is left out. */
const withResults = (rows: ReadonlyArray<Row>, lines: ReadonlyArray<Line>) =>
  rows.flatMap((row) => {
    const line = find(lines, row.benchmark, row.workload)
    return line === undefined ? [] : [{ ...row, line, ratio: line.ratioPeer! }]
  })

/** Replaces the table between the two comments `speed` of a document. */
export const withSummary = (document: string, rows: ReadonlyArray<Row>, lines: ReadonlyArray<Line>): string => {
  const filled = withResults(rows, lines)
  const table = tableOf(
    ["work", "Weft's store", "peer", "Weft's rate over the peer's"],
    filled.map(({ peer, ratio, store, work }) => [work, store, peer, times(ratio.median)])
  )
  const summary = `${table}\n\n${originOf(filled.map(({ line }) => line))}`
  return document.replace(/(?<=<!-- speed -->\n\n).*(?=\n\n<!-- speed -->)/s, () => summary)
}

const resultsPage = (lines: ReadonlyArray<Line>): string => `# Latest results

\`npm run bench -- all --published\` writes this page, after \`npm ci\`. [Benchmarks](../README.md) says what each one measures. A rate or a ratio is the median of three runs, and the range shows the worst and the best of them. Above 1x, Weft is faster. The counts are for one operation, and \`latest.jsonl\` has more of them.

${originOf(lines)}

${tableOf(
  ["benchmark", "workload", "Weft", "peer", "Weft's rate over the peer's", "range", "goal", "counts (the peer's)"],
  lines.map((line) => {
    const { benchmark, ours, peer, ratioPeer, unit, workload } = line
    const ratios = [times(ratioPeer!.median), range(ratioPeer!)]
    return [
      benchmark,
      workload,
      number(ours.median) + units[unit],
      peer!.name,
      ...ratios,
      goalText(line),
      countsBeside(line)
    ]
  })
)}
`

/** Returns the text of each file that shows these results, by its path. */
export const documentsOf = (lines: ReadonlyArray<Line>): ReadonlyMap<string, string> => {
  const readme = join(root, "README.md")
  const bars = withResults(readmeRows, lines).map((row) => ({ ...row, label: `${row.work} (${row.store})` }))
  return new Map([
    [data, lines.map((line) => `${JSON.stringify(line)}\n`).join("")],
    [join(root, "bench", "results", "README.md"), resultsPage(lines)],
    [readme, withSummary(readFileSync(readme, "utf8"), readmeRows, lines)],
    [join(root, "docs", "images", "speed.svg"), chartOf(bars)]
  ])
}

/** Returns the newest result of each published workload. */
export const merge = (old: ReadonlyArray<Line>, fresh: ReadonlyArray<Line>): ReadonlyArray<Line> =>
  published
    .toSorted((a, b) => a.benchmark.localeCompare(b.benchmark, "en"))
    .flatMap(({ benchmark, workload }) => find([...fresh, ...old], benchmark, workload) ?? [])

/** Writes the published ones among these results into the documents. */
export const keep = (results: ReadonlyArray<Result>): void => {
  const measured = new Date().toISOString().slice(0, 10)
  const fresh = results.map(({ verdicts: _, ...result }) => ({ ...result, measured }))
  for (const [path, text] of documentsOf(merge(readLines(), fresh))) writeFileSync(path, text)
}
