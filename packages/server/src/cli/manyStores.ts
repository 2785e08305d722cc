/** The option `--module`, by which a command finds all partitions or all tenants of an application. */
import * as path from "node:path"
import { pathToFileURL } from "node:url"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Predicate from "effect/Predicate"
import type * as CliError from "effect/cli/CliError"
import * as Flag from "effect/cli/Flag"
import { LogsSettings, MayCreate } from "@weft/backends/internal"
import type { TenantStores, WholeSet } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import { defaultStore, refuse, type Target } from "./common.ts"
import { optional } from "./flags.ts"

/**
 * All partitions of an application. The error type is assumed: the command line can't know the errors of a module's
 * backends, but Weft's own backends fail with `StoreError`.
 */
export type Partitions = WholeSet<StoreError, never>

/** All tenants of an application. Their stores need no services here, because the module's `layer` provides them. */
export type Tenants = TenantStores<StoreError, never, never>

type Exports = Readonly<Record<string, unknown>>

export const module = optional(
  Flag.String("module"),
  "A module that exports a class of Partitions.Service, or of Tenants.Service with a directory. The command then works on all its stores, instead of --store"
)

const load = (file: string) =>
  Effect.catch(
    Effect.tryPromise((): Promise<Exports> => import(pathToFileURL(path.resolve(file)).href)),
    ({ cause }) => refuse(`The module ${file} can't be loaded: ${String(cause)}. Check it by running it with node.`)
  )

const exportedValuesOf = <A>(exports: Exports, key: string): ReadonlyArray<A> => [
  ...new Set(Object.values(exports).flatMap((each) => (Predicate.hasProperty(each, key) ? [each[key] as A] : [])))
]

/**
 * Runs an effect with the services of the module's export `layer`. That Layer must provide the store of the tenant
 * directory, because a `Tenants.Service` class knows only that store's name.
 */
export type WithDirectory = <A, E, R>(
  use: Effect.Effect<A, E, R>
) => Effect.Effect<A, E | CliError.UserError | StoreError, R>

const withDirectoryOf =
  (file: string, { layer }: Exports, { directory: { store } }: Tenants): WithDirectory =>
  (use) =>
    Effect.scopedWith(
      Effect.fnUntraced(function* (scope) {
        // The cast can't be checked, because the types of a module are gone when it runs.
        const services = Layer.isLayer(layer)
          ? yield* Layer.buildWithScope(layer as unknown as Layer.Layer<never, StoreError>, scope)
          : undefined
        if (services?.mapUnsafe.has(store.key) === true) return yield* Effect.provideContext(use, services)
        return yield* refuse(
          `The module ${file} does not provide the store of the directory, ${store.key}. No tenant was opened. Export its Layer as \`layer\`, with everything the tenants' backends need.`
        )
      })
    )

/**
 * Runs a command on the partitions or tenants that a module exports. It opens none of their stores, and does not build
 * the Layer in the `layer` option of their service class.
 */
export const onModule = Effect.fnUntraced(function* <A, E, R, A2 = never, E2 = never, R2 = never>(
  file: string,
  { create = false, store }: Target,
  onPartitions: (all: Partitions) => Effect.Effect<A, E, R>,
  onTenants?: (all: Tenants, withDirectory: WithDirectory) => Effect.Effect<A2, E2, R2>
) {
  // Ignoring --store could send a restore to other stores than the user has in mind.
  if (store !== (yield* Effect.orDie(defaultStore)))
    return yield* refuse("--module names the stores, so it can't be combined with --store. Nothing was opened.")
  const exports = yield* load(file)
  const partitions = exportedValuesOf<Partitions>(exports, "~wholeSet")
  const tenants = onTenants === undefined ? [] : exportedValuesOf<Tenants>(exports, "~tenantStores")
  const count = partitions.length + tenants.length
  const kinds = `Partitions.Service${onTenants === undefined ? "" : ", or of Tenants.Service with a directory"}`
  if (count !== 1)
    return yield* refuse(
      `The module ${file} exports ${count === 0 ? "no class" : "several classes"} of ${kinds}. Nothing was opened. Give a module that exports exactly one.`
    )
  const use = Effect.gen(function* () {
    const [all] = tenants
    return all === undefined
      ? yield* onPartitions(partitions[0]!)
      : yield* onTenants!(all, withDirectoryOf(file, exports, all))
  })
  return yield* use.pipe(Effect.provideService(MayCreate, create), Effect.provideService(LogsSettings, false))
})
