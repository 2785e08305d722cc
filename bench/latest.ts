/** Keeps the newest results of each benchmark in `results/latest.jsonl`, and shows them in `results/README.md`. */
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { benchmarks } from "./benchmarks.ts"
import { type Figure, number, type Result, units } from "./report.ts"

/** `measured` is the day, as in 2026-12-24. */
type Line = Omit<Result, "verdicts" | "peerDetails"> &
  Partial<Pick<Result, "peerDetails">> & { readonly measured: string }

const data = join(import.meta.dirname, "results", "latest.jsonl")

const ratio = (figure: Figure | null | undefined): string => (figure ? `${number(figure.median)}x` : "")

/** The details that the table shows. `latest.jsonl` has all. */
const shown = ["attempts", "roundTrips", "messages", "wireBytes", "peakMegabytes", "fileBytesPerEntry"]

/** Weft's counts that its peer has, too. */
const countsBeside = ({ attempts, details, peerDetails }: Line): string =>
  shown
    .flatMap((name) => {
      const [ours, peer] = [name === "attempts" ? attempts : details[name], peerDetails?.[name]]
      return ours && peer ? [`${name} ${number(ours.median)} (${number(peer.median)})`] : []
    })
    .join(", ")

const tableRow = (line: Line): string => {
  const { benchmark, details, measured, ours, ratioLimit, ratioPeer, unit, workload } = line
  const ratios = [ratioPeer ?? details["ofPeer"], ratioLimit ?? details["ofCommit"]].map(ratio)
  return `| ${[benchmark, workload, number(ours.median) + units[unit], ...ratios, countsBeside(line), measured].join(" | ")} |`
}

/** Replaces the results of one benchmark. */
export const keep = (name: string, results: ReadonlyArray<Result>): void => {
  const measured = new Date().toISOString().slice(0, 10)
  const old = readFileSync(data, "utf8")
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line) as Line)
  const lines = Object.keys(benchmarks).flatMap((each) =>
    each === name
      ? results.map(({ verdicts: _, ...result }) => ({ ...result, measured }))
      : old.filter(({ benchmark }) => benchmark === each)
  )
  writeFileSync(data, lines.map((line) => `${JSON.stringify(line)}\n`).join(""))
  const text = `# Latest results

\`npm run bench\` writes this table. The [README](../README.md) says what each benchmark measures. Above 1x, Weft is faster. \`latest.jsonl\` has ranges, the names of peers, and versions.

| benchmark | workload | Weft | speed over the peer | speed over the limit | counts (the peer's) | measured |
| --- | --- | --- | --- | --- | --- | --- |
${lines.map(tableRow).join("\n")}
`
  writeFileSync(join(import.meta.dirname, "results", "README.md"), text)
}
