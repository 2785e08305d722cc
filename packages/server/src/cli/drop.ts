/** The command `weft drop`. It removes a collection permanently. */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Command from "effect/cli/Command"
import * as Migrations from "@weft/domain/Migrations"
import { name } from "./collections.ts"
import { NothingThere, onStore, refuse, showStoreError, target } from "./common.ts"
import { toggle } from "./flags.ts"
import { progress } from "./progress.ts"

export const drop = Command.make(
  "drop",
  {
    ...target,
    name,
    yes: toggle("yes", "Confirms that the data may be lost")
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
