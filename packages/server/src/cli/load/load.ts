/** The command `weft load`. docs/operations/loading.md explains it, and `run.ts` has its steps. */
import * as Effect from "effect/Effect"
import * as Command from "effect/cli/Command"
import { onStore, refuse, showStoreError } from "../common.ts"
import { flags } from "./flags.ts"

export const load = Command.make(
  "load",
  flags,
  Effect.fnUntraced(function* (given) {
    if (given.overwrite && given.keepExisting)
      return yield* refuse("--overwrite and --keep-existing contradict each other. Nothing was written.")
    // Other commands need not load the parser.
    const { run } = yield* Effect.promise(() => import("./run.ts"))
    yield* showStoreError(onStore({ ...given, create: given.create && !given.dryRun }, run(given)))
  })
).pipe(Command.withDescription("Loads CSV or JSON Lines into a map, after it has checked all rows"))
