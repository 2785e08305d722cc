/** What `npm start` does without options: a short run with a kill, and the text that explains it. Pure. */
import { integer, plural, type Progress } from "./Progress.ts"

export const PROCESSES = 3

/** Shorter than the usual lease, so that the others take over soon. */
export const LEASE_MILLIS = 3_000

/** The share of the files that is indexed before the kill. */
export const KILL_AT = 0.25

export const WORD = "transaction"
export const LINES_SHOWN = 3

export const opening = (processes: number): string =>
  [
    "Weft keeps the data and the work of many processes in one store.",
    "Here the store is a file, so there is no server to run.",
    `${processes} processes build a search index of Effect's guides and sources.`,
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
      : `The lease of the killed process ended after ${LEASE_MILLIS / 1000} s. The others took over ${takenOver === 1 ? "1 batch" : `${takenOver} batches`}.`,
    "Compared with a count from the files, without Weft:",
    `  ✓ nothing lost     all ${integer(index.postings)} entries of the index are equal, in ${plural(index.files, "file")}`,
    `  ✓ nothing doubled  the workers' shared counter has all ${integer(index.words)} words, once`,
    ""
  ].join("\n")

export const pageCommand = (store: string): string =>
  `See the store at http://127.0.0.1:7412, after:\n  npx weft serve ${JSON.stringify(store)} --http-port 7412`

export const nextSteps = [
  "Next:",
  "  docs/guide/first-service.md      build a service with an HTTP API and jobs",
  "  npm start -- --full              index all of Effect (30 MB, about a minute)",
  "  npm start -- DIRECTORY           index your own files; --help has more"
].join("\n")
