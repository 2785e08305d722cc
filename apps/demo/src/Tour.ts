/** What `npm start` does without options: the settings of its three steps, and the text that explains them. Pure. */
import { type SearchResult, render } from "./SearchResult.ts"
import { integer, plural, type Progress } from "./Progress.ts"

export const PROCESSES = 3

/** Shorter than the usual lease, so that the others take over soon. */
export const LEASE_MILLIS = 3_000

/** The share of the files that is indexed before the kill. */
export const KILL_AT = 0.25

export const WORD = "transaction"
export const LINES_SHOWN = 3

export const SECOND_STORE = "inproc"

const heading = (title: string, file: string): string => `── ${`${title} `.padEnd(45, "─")} apps/demo/src/${file}`

export const opening = (processes: number): string =>
  [
    "Weft gives many processes one set of typed data, and transactions on it.",
    "",
    heading("1. Transactions that retry on a Schedule", "Worker.ts"),
    `${processes} processes build a search index of Effect's guides and sources, in one file.`,
    "One of them gets `kill -9` in the middle. When two conflict, the loser retries on",
    `  Schedule.jittered(Schedule.spaced("2 millis"))`,
    ""
  ].join("\n")

/** Call it only after the index has been compared with the recount. */
export const outcome = (
  { conflicts, takenOver }: Progress,
  index: { readonly files: number; readonly postings: number; readonly words: number }
): string =>
  [
    "",
    `The workers retried after ${plural(conflicts, "conflict")}.`,
    takenOver === 0
      ? "The killed process had no work at that moment."
      : `The lease of the killed process expired after ${LEASE_MILLIS / 1000} s. The others took over ${takenOver === 1 ? "1 batch" : `${takenOver} batches`}.`,
    "Compared with a count from the files, without Weft:",
    `  ✓ nothing lost     all ${integer(index.postings)} entries of the index are equal, in ${plural(index.files, "file")}`,
    `  ✓ nothing doubled  the workers' shared counter has all ${integer(index.words)} words, once`,
    ""
  ].join("\n")

export const searchStep = (url: string, results: ReadonlyArray<SearchResult>, limit: number): string =>
  [
    heading("2. A typed client", "searchService.ts"),
    `A server offers the search at ${url}. Its client comes from the Schemas:`,
    ...results.map((result) => `  client.search({ word: "${result.word}", limit: ${limit} })\n\n${render(result)}\n`)
  ].join("\n")

const layerOf = (store: string): string => `Layer.provideMerge(Backends.layer(${JSON.stringify(store)}))`

export const secondStoreStep = (firstStore: string): string =>
  [
    heading("3. The store is a Layer", "stores.ts"),
    "The same workers build the index again, as fibers of this process. One line changes:",
    `  - ${layerOf(firstStore)}`,
    `  + ${layerOf(SECOND_STORE)}`,
    ""
  ].join("\n")

export const sameIndex = (digest: string): string =>
  `  ✓ the same index   its SHA-256 is ${digest.slice(0, 12)}… on both stores\n`

export const dashboardCommand = (store: string): string =>
  `To see the store, run this, and open the link that it prints:\n  npx weft serve ${JSON.stringify(store)} --http-port 7412`

export const nextSteps = [
  "Next:",
  "  docs/guide/README.md             the guide: five short pages to begin with",
  "  npm start -- --full              index all of Effect (30 MB, about a minute)",
  "  npm start -- DIRECTORY           index your own files; --help has more"
].join("\n")
