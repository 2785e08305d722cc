/** What `npm start` does without options: the settings of its four steps, and the text that explains them. Pure. */
import { type SearchResult, render } from "./SearchResult.ts"
import type { Round } from "./contention.ts"
import { bar, integer, plural, type Progress } from "./Progress.ts"

export const PROCESSES = 3

/** Shorter than the usual lease, so that the others take over soon. */
export const LEASE_MILLIS = 3_000

/** The share of the files that is indexed before the kill. */
export const KILL_AT = 0.25

export const WORD = "transaction"
export const LINES_SHOWN = 3

export const SECOND_STORE = "inproc"

const heading = (title: string, file: string): string => `── ${`${title} `.padEnd(45, "─")} apps/demo/src/${file}`

export const contentionStep = (processes: number): string =>
  [
    "Weft gives many processes one set of typed data, and transactions on it.",
    "",
    heading("1. Transactions that retry on a Schedule", "WordCount.ts"),
    `${processes} processes count the words in Effect's guides and sources. Each transaction reads a`,
    "shared total, counts one file, and writes the new total. If two overlap, they conflict,",
    "and a Schedule decides when the loser tries again. The same work, with three Schedules:",
    ""
  ].join("\n")

/** The bar shows the share of all attempts that conflicted. */
export const roundLine = ({ code, committed, conflicts, gaveUp }: Round): string =>
  [
    `  ${code.padEnd(29)}`,
    bar(conflicts / (conflicts + committed), 16),
    plural(conflicts, "conflict").padStart(13),
    `${integer(committed)} committed${gaveUp === 0 ? "" : `, ${integer(gaveUp)} gave up`}`
  ].join("  ")

/** Print it only after the totals have been checked. */
export const contentionOutcome = [
  "",
  "The first retries at once. The second waits, which leaves the total to the others.",
  "The third never retries: the loser gets the typed error RetriesExhausted, and writes nothing.",
  "  ✓ no lost update   each total has exactly the words of the files that committed",
  ""
].join("\n")

export const crashStep = (processes: number): string =>
  [
    heading("2. Work that survives a crash", "Worker.ts"),
    `${processes} processes build a search index of the same texts, in one file.`,
    "One of them gets `kill -9` in the middle.",
    ""
  ].join("\n")

/** Call it only after the index has been compared with the recount. */
export const outcome = (
  { takenOver }: Progress,
  index: { readonly files: number; readonly postings: number; readonly words: number }
): string =>
  [
    "",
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
    heading("3. A typed client", "searchService.ts"),
    `A server offers the search at ${url}. Its client comes from the Schemas:`,
    ...results.map((result) => `  client.search({ word: "${result.word}", limit: ${limit} })\n\n${render(result)}\n`)
  ].join("\n")

const layerOf = (store: string): string => `Layer.provideMerge(Backends.layer(${JSON.stringify(store)}))`

export const secondStoreStep = (firstStore: string): string =>
  [
    heading("4. The store is a Layer", "stores.ts"),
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
