/** The command `weft ignore-new-fields`, which lets workers run the work that a release has left before its rollback. */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Command from "effect/cli/Command"
import { ignoreNewFields as ignore } from "@weft/domain/internal"
import { name } from "../collections.ts"
import { NothingThere, onStore, refuse, showStoreError, target } from "../common.ts"
import { toggle } from "../flags.ts"

export const ignoreNewFields = Command.make(
  "ignore-new-fields",
  { ...target, name, yes: toggle("yes", "Confirms that work may run without its new fields") },
  Effect.fnUntraced(function* ({ json, name, yes, ...options }) {
    const label = JSON.stringify(name)
    if (!yes)
      return yield* refuse(
        `Old workers would run the work of ${label} without its new fields. Nothing was changed. To let them, add --yes.`
      )
    if (!(yield* onStore(options, ignore(name))))
      return yield* new NothingThere({ message: `The store has no job queue, queue or tuple space ${label}.` })
    yield* json
      ? Console.log(JSON.stringify({ collection: name }))
      : Console.error(`Workers will run the work of ${label} within a minute`)
  }, showStoreError)
).pipe(Command.withDescription("Lets workers run the jobs, items or tuples of a newer release, after a rollback"))
