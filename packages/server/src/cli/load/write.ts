/** Writes the entries that a load has checked, page by page, and says how far it got if it stops. */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import { StepLimit } from "@weft/domain/internal"
import type { Entry, Loader } from "@weft/domain/internal/Loader"
import { StoreError } from "@weft/domain/StoreError"
import { refuse } from "../common.ts"
import { progress } from "../progress.ts"
import { type Counts, maxProblems } from "./Check.ts"
import type { Problem } from "./Problem.ts"
import { pageEntries, type Spool } from "./Spool.ts"

const causeOf = (error: Error): string => {
  if (!StoreError.is(error)) return error.message
  if (error.reason._tag === "CommitUnknown") return "The store did not confirm a commit in time"
  // That was said of one page.
  return error.reason.message.replace(/\. Nothing was (?:read or )?written/, "")
}

/** Returns the outcomes, and the first rows that were left out. `checked` has the outcomes that the check expects. */
export const write = Effect.fnUntraced(function* (loader: Loader, spool: Spool, checked: Counts) {
  const counts: Counts = { ...checked, added: 0, replaced: 0 }
  const problems: Array<Problem> = []
  const count = yield* progress("rows written", spool.entries)
  const steps = new StepLimit(pageEntries)
  let lastLine = 0
  const writeSome = Effect.fnUntraced(function* (entries: ReadonlyArray<Entry>) {
    for (const [i, outcome] of (yield* loader.write(entries)).entries()) {
      counts[outcome]++
      if (outcome === "changed" && problems.length < maxProblems)
        problems.push({ line: entries[i]!.line, cause: "Another process has written its key since the check" })
    }
    lastLine = entries.at(-1)!.line
    yield* count(entries.length)
    return entries.length
  })
  const writePage = Effect.fnUntraced(function* (page: ReadonlyArray<Entry>) {
    for (let from = 0; from < page.length;)
      from += yield* steps.run((limit) => writeSome(page.slice(from, from + limit)))
  })
  const state = (mayHaveCommitted: boolean) => {
    const written = counts.added + counts.replaced
    const done = lastLine === 0 ? "No row was written" : `${written} rows up to line ${lastLine} were written`
    return `${done}${mayHaveCommitted ? ", and one more commit may have taken effect" : ""}. Run the same command again: it skips the rows that the map has.`
  }
  yield* Stream.runForEach(spool.pages, writePage).pipe(
    Effect.catch((error) =>
      refuse(
        `The load has stopped: ${causeOf(error)}. ${state(StoreError.is(error) && error.reason._tag === "CommitUnknown")}`
      )
    ),
    Effect.onInterrupt(() => Console.error(`The load was interrupted. ${state(true)}`))
  )
  return { counts, problems }
}, Effect.scoped)
