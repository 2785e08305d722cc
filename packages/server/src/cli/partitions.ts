/** The option `--module`, by which a command finds all partitions of an application. */
import * as path from "node:path"
import { pathToFileURL } from "node:url"
import * as Effect from "effect/Effect"
import * as Predicate from "effect/Predicate"
import * as Flag from "effect/cli/Flag"
import { LogsSettings, MayCreate } from "@weft/backends/internal"
import type { WholeSet } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import { defaultStore, refuse, type Target } from "./common.ts"
import { optional } from "./flags.ts"

/** The command line can't know the errors of a module's backends. Those of Weft's own are `StoreError`. */
export type Partitions = WholeSet<StoreError, never>

export const module = optional(
  Flag.String("module"),
  "A module that exports a class of Partitions.Service. The command then works on all its partitions, instead of --store"
)

const load = Effect.fnUntraced(function* (file: string) {
  const exports: Readonly<Record<string, unknown>> = yield* Effect.catch(
    Effect.tryPromise(() => import(pathToFileURL(path.resolve(file)).href)),
    ({ cause }) => refuse(`The module ${file} can't be loaded: ${String(cause)}. Check it by running it with node.`)
  )
  const sets = Object.values(exports).flatMap((each) =>
    Predicate.hasProperty(each, "~wholeSet") ? [each["~wholeSet"] as Partitions] : []
  )
  const [set, ...others] = new Set(sets)
  if (set !== undefined && others.length === 0) return set
  return yield* refuse(
    `The module ${file} exports ${set === undefined ? "no class" : "several classes"} of Partitions.Service. Nothing was opened. Give a module that exports exactly one.`
  )
})

/** Runs a command on the partitions that a module exports. Opens no store, and builds no Layer of the application. */
export const onPartitions = Effect.fnUntraced(function* <A, E, R>(
  file: string,
  { create = false, store }: Target,
  use: (partitions: Partitions) => Effect.Effect<A, E, R>
) {
  // Ignoring --store could send a restore to other stores than the user has in mind.
  if (store !== (yield* Effect.orDie(defaultStore)))
    return yield* refuse("--module names the stores, so it can't go with --store. Nothing was opened.")
  return yield* use(yield* load(file)).pipe(
    Effect.provideService(MayCreate, create),
    Effect.provideService(LogsSettings, false)
  )
})
