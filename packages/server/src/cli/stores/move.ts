/** The command `weft move`. It moves a store to another location while its processes run. */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { completeUrl, locationName } from "@weft/backends/internal"
import { copyName } from "@weft/domain/core/MoveCells"
import { hasCode } from "@weft/domain/internal/errors"
import * as Move from "@weft/domain/Move"
import { backendOf, credentials, howToServe, refuse, refuseUnusedTls, showStoreError, type Target } from "../common.ts"
import { json, optional, toggle } from "../flags.ts"
import { printRows } from "../output.ts"
import { progress } from "../progress.ts"

const units: Record<Move.Progress["phase"], string> = {
  check: "cells checked",
  copy: "cells copied",
  compare: "cells compared",
  follow: "changes copied",
  fence: "last changes copied, while writes wait",
  handOver: "cells left. Handing over"
}

/**
 * Makes the callback that shows the progress. The size of a store is not known in advance. So a phase has a progress
 * bar only if the phase before it has counted the cells.
 */
const showProgress = Effect.map(Effect.context<Effect.Services<ReturnType<typeof progress>>>(), (context) => {
  let shown: { phase: string; cells: number; count: (cells: number) => Effect.Effect<void> } | undefined
  return Effect.fnUntraced(function* ({ cells, phase }: Move.Progress) {
    if (shown?.phase !== phase) {
      const total = phase === "copy" || phase === "compare" ? shown?.cells || undefined : undefined
      shown = { phase, cells: 0, count: yield* Effect.provideContext(progress(units[phase], total), context) }
    }
    yield* shown.count(cells - shown.cells)
    shown.cells = cells
  })
})

/**
 * Returns the Layer of one location. If its address has no credentials, they come from the configuration, because other
 * users can see the arguments of a command.
 */
const open = Effect.fnUntraced(function* (target: Target) {
  if (target.store.startsWith("raft:"))
    return yield* refuse(
      `The CLI can't be a Raft node. Nothing was changed. Name the servers: weft://HOST,HOST. ${howToServe}`
    )
  return yield* backendOf({ ...target, store: yield* completeUrl(target.store) })
})

/**
 * Lifts the fence that `copyFrom` (of partitions) has put on its source store. Passing `copyName` keeps this from
 * cancelling a real move, which would leave that move's partial copy behind.
 */
const reopen = Effect.fnUntraced(function* (target: Target, json: boolean) {
  yield* refuseUnusedTls([target.store], target)
  const cancelled = yield* Move.cancel({ from: yield* open(target), name: copyName })
  yield* printRows(json, [{ from: locationName(target.store), cancelled }])
})

const notComplete = "The move is not complete, and writes may wait for it. Run the command again, or add --cancel."

const reportOf = (name: string, { cells, pauseMillis }: Move.Summary): string =>
  [
    `The store has moved to ${name}`,
    cells === 0 && pauseMillis === 0
      ? "An earlier run copied it."
      : `Copied and compared ${cells.toLocaleString("en-US")} cells. Writes paused for ${pauseMillis} ms.`,
    "Give your processes and backups the new URL. Keep the old location until none uses the old URL."
  ].join("\n")

export const move = Command.make(
  "move",
  {
    from: Argument.String("from").pipe(Argument.withDescription("The URL of the store")),
    to: Argument.String("to").pipe(
      Argument.withDescription("The URL of its new location, which must be empty"),
      Argument.optional
    ),
    knownAs: optional(Flag.String("known-as"), "The URL at which your processes reach the new location, if it differs"),
    force: toggle(
      "force",
      "Moves even if a process can't follow, a cell barely fits, the new location has no disk, or your own SQL shares transactions with the store"
    ),
    cancel: toggle(
      "cancel",
      "Undoes an incomplete move, and empties the new location. Without a new location, opens the source of copyFrom"
    ),
    ...credentials,
    json
  },
  Effect.fnUntraced(
    function* ({ cancel, force, from, json, knownAs, to: given, ...credentials }) {
      if (Option.isNone(given))
        return yield* cancel
          ? reopen({ ...credentials, store: from }, json)
          : refuse("Name the new location. Nothing was changed.")
      const to = given.value
      yield* refuseUnusedTls([from, to], credentials)
      const locations = {
        from: yield* open({ ...credentials, store: from }),
        to: yield* open({ ...credentials, store: to, create: true })
      }
      const name = locationName(Option.getOrElse(knownAs, () => to))
      const names = { from: locationName(from), to: name }
      if (cancel) return yield* printRows(json, [{ ...names, cancelled: yield* Move.cancel({ ...locations, name }) }])
      const summary = yield* showProgress.pipe(
        Effect.flatMap((onProgress) => Move.run({ ...locations, name, force, onProgress })),
        Effect.scoped,
        Effect.onInterrupt(() => Console.error(notComplete)),
        Effect.catchIf(
          (error) => hasCode(error, "NeedsForce"),
          ({ reason }) => refuse(`${reason.message} (--force).`)
        )
      )
      yield* json ? printRows(json, [{ ...names, ...summary }]) : Console.log(reportOf(name, summary))
    },
    (self) => showStoreError(self)
  )
).pipe(Command.withDescription("Moves a store to another location while its processes keep running"))
