/**
 * The commands `weft drop`, `reset` and `clear-reports`. They permanently remove one collection, all collections, or
 * the statistics that processes have reported.
 */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Command from "effect/cli/Command"
import { withoutPassword } from "@weft/backends/Backends"
import { clearReports as clear } from "@weft/domain/internal"
import * as Migrations from "@weft/domain/Migrations"
import { Store } from "@weft/domain/Store"
import { name } from "../collections.ts"
import { NothingThere, onStore, refuse, showStoreError, target } from "../common.ts"
import { toggle } from "../flags.ts"
import { progress } from "../progress.ts"

const yes = toggle("yes", "Confirms that the data may be lost")

export const drop = Command.make(
  "drop",
  {
    ...target,
    name,
    yes
  },
  Effect.fnUntraced(
    function* ({ json, name, yes, ...options }) {
      const label = JSON.stringify(name)
      if (!yes) return yield* refuse(`Dropping ${label} can't be undone. Nothing was removed. To drop it, add --yes.`)
      const count = yield* progress("cells")
      let counted = 0
      const onProgress = ({ removed }: Migrations.DropProgress) => {
        const more = removed - counted
        counted = removed
        return count(more)
      }
      const { existed, removed } = yield* onStore(options, Migrations.drop(name, { onProgress }))
      if (!existed) return yield* new NothingThere({ message: `The store has no collection ${label}.` })
      if (json) yield* Console.log(JSON.stringify({ collection: name, removed }))
    },
    Effect.scoped,
    showStoreError
  )
).pipe(Command.withDescription("Removes a collection and all its data. If it is interrupted, run it again"))

export const reset = Command.make(
  "reset",
  { ...target, yes },
  Effect.fnUntraced(function* ({ json, yes, ...options }) {
    if (!yes)
      return yield* refuse(
        `Resetting ${withoutPassword(options.store)} can't be undone. Nothing was removed. To remove all its data, add --yes.`
      )
    const collections = yield* onStore(options, Migrations.reset())
    yield* json
      ? Console.log(JSON.stringify({ collections }))
      : Console.error(`Removed: ${collections.join(", ") || "nothing"}`)
  }, showStoreError)
).pipe(Command.withDescription("Removes all collections and their data, for development. Running processes continue"))

export const clearReports = Command.make(
  "clear-reports",
  { ...target, yes },
  Effect.fnUntraced(function* ({ json, yes, ...options }) {
    if (!yes)
      return yield* refuse("Clearing the reports can't be undone. Nothing was removed. To clear them, add --yes.")
    const removed = yield* onStore(options, clear(Store))
    if (json) yield* Console.log(JSON.stringify({ removed }))
  }, showStoreError)
).pipe(Command.withDescription("Removes the statistics and hot keys that processes have reported"))
