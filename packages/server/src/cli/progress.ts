/** Shows a progress bar for a long `weft` command on stderr. Shows nothing if stderr is not a terminal. */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import * as Stdio from "effect/Stdio"

const widthOfBar = 24
const intervalMillis = 100

const lineOf = (done: number, unit: string, total: number | undefined): string => {
  const figures = `${done.toLocaleString("en-US")} ${unit}`
  if (total === undefined) return figures
  const share = total === 0 ? 1 : Math.min(1, done / total)
  return `${"█".repeat(Math.round(share * widthOfBar)).padEnd(widthOfBar, "░")} ${Math.floor(share * 100)}%  ${figures}`
}

/**
 * Returns a function that adds to the count of finished work. It also takes a total that was not known at first. The
 * line is erased when the scope closes.
 */
export const progress = (
  unit: string,
  total?: number
): Effect.Effect<(count: number, total?: number) => Effect.Effect<void>, never, Scope.Scope | Stdio.Stdio> =>
  Effect.gen(function* () {
    const { stderrIsTerminal } = yield* Stdio.Stdio
    if (!(yield* stderrIsTerminal)) return () => Effect.void
    let done = 0
    let shownAt = 0
    // The cursor goes back to the start, so that a logged line replaces this one.
    const show = (text: string) => Effect.sync(() => void process.stderr.write(`\r\x1b[2K${text}\r`))
    yield* Effect.addFinalizer(() => show(""))
    return (count: number, all = total) =>
      Effect.flatMap(Clock.currentTimeMillis, (now) => {
        done += count
        if (now - shownAt < intervalMillis) return Effect.void
        shownAt = now
        return show(lineOf(done, unit, all))
      })
  })
