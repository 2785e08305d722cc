/** Reports as a problem that a process has found the store emptied, or in an older state. `../status.ts` calls it. */
import * as Effect from "effect/Effect"
import { lastLostCommits } from "@weft/domain/internal"
import { lossInWords } from "@weft/domain/internal/client"
import { Store } from "@weft/domain/Store"
import type { CheckContext } from "./CheckContext.ts"
import { dayMillis } from "./Past.ts"
import { problemsAbout } from "./questions.ts"

/**
 * Returns a problem for the last time that the store lost commits. Nothing can resolve this problem, so it is listed
 * for a day.
 */
export const lossProblems = Effect.fnUntraced(function* ({ nowMillis }: CheckContext) {
  const loss = yield* lastLostCommits((yield* Store).engine.backend)
  if (loss === undefined || nowMillis - loss.atMillis > dayMillis) return []
  const { meaning, what } = lossInWords[loss.kind]
  const source = loss.claimedBy === undefined ? "A process noticed that" : `This was claimed by ${loss.claimedBy}`
  const detail = `${source} at ${new Date(loss.atMillis).toISOString()}. ${meaning}`
  return problemsAbout({ subject: "store" }, { kind: "failing", level: "warning", message: what, detail })
})
