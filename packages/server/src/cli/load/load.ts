/** The command `weft load`. docs/operations/loading.md explains it, and `run.ts` has its steps. */
import * as Effect from "effect/Effect"
import { FileSystem } from "effect/FileSystem"
import * as Command from "effect/cli/Command"
import { hasCode } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { fileOf, onStore, refuse, showStoreError } from "../common.ts"
import { type Flags, flags } from "./flags.ts"

const contradictionIn = ({ firstNumber, keepExisting, key, numberRows, overwrite, replace }: Flags) => {
  if (keepExisting && (overwrite || replace))
    return `${replace ? "--replace" : "--overwrite"} and --keep-existing contradict each other`
  if (numberRows && key.length > 0) return "--number-rows and --key contradict each other"
  return !numberRows && firstNumber._tag === "Some" ? "--first-number needs --number-rows" : undefined
}

export const load = Command.make(
  "load",
  flags,
  Effect.fnUntraced(function* (given) {
    const contradiction = contradictionIn(given)
    if (contradiction !== undefined) return yield* refuse(`${contradiction}. Nothing was written.`)
    // Other commands need not load the parser.
    const { run } = yield* Effect.promise(() => import("./run.ts"))
    const on = (store: string, create: boolean) => onStore({ ...given, store, create }, run(given))
    if (!given.create || !given.dryRun) return yield* showStoreError(on(given.store, given.create))
    // A dry run creates no store, so an empty one in memory stands in for a missing one.
    const path = fileOf(given.store)?.path
    const fs = yield* FileSystem
    const isMissing = path !== undefined && !(yield* Effect.orElseSucceed(fs.exists(path), () => true))
    yield* on(isMissing ? "memory" : given.store, isMissing).pipe(
      Effect.catchIf(
        (error) => StoreError.is(error) && hasCode(error, "NoStore"),
        () => on("memory", true)
      ),
      showStoreError
    )
  })
).pipe(Command.withDescription("Loads CSV or JSON Lines into a map, after it has checked all rows"))
