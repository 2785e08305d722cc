/**
 * Loads the user's module for `--module` of `weft serve` and `weft load`, and picks out the collections, locks, tuple spaces and functions
 * that the server offers, and the Layer with their services.
 */
import * as path from "node:path"
import { pathToFileURL } from "node:url"
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Predicate from "effect/Predicate"
import { Store } from "@weft/domain/Store"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { kinds } from "../../collections/kinds.ts"

type Invalid = (why: string, advice: string) => StoreError

/** Describes a collection, lock, tuple space or function. `undefined` for anything else. */
export const memberOf = (handle: unknown) => kinds.map((kind) => kind.memberOf(handle)).find(Predicate.isNotUndefined)

/** Returns the key of the store of a member: an offered collection, lock, tuple space or function. */
export const storeKeyOf = (handle: unknown): string => (memberOf(handle)!.store ?? Store).key

/** Whether a member is in the served store, and not in a named one. */
export const isInServedStore = (handle: unknown): boolean => storeKeyOf(handle) === Store.key

/**
 * Builds the module's `layer` on the served store. The types of a module are gone when it runs, so this checks only the
 * services that its members name: their stores.
 */
const servicesOf = (
  file: string,
  layer: Layer.Layer<never, unknown, Store>,
  members: ReadonlyArray<readonly [string, unknown]>,
  invalid: Invalid
) =>
  Effect.gen(function* () {
    // Without `fresh`, a `Store.layer()` in the module would reuse the store that is open already, and the module's
    // settings would be ignored.
    const services = yield* Effect.catchCause(Layer.build(Layer.fresh(layer)), (cause) =>
      invalid(
        `The export \`layer\` of ${file} failed: ${String(Cause.squash(cause))}`,
        "The command gives that Layer Store and Backend. Provide everything else it needs in the module"
      )
    )
    const own = Context.getOrUndefined(services, Store)
    if (own !== undefined && own.engine.backend !== (yield* Store).engine.backend) {
      return yield* invalid(
        `The export \`layer\` of ${file} provides a Store on a different backend than the one to serve`,
        "Leave its Store out, or use Store.layer(options) without a backend"
      )
    }
    for (const [name, handle] of members) {
      const { store } = memberOf(handle)!
      if (isInServedStore(handle) || services.mapUnsafe.has(store!.key)) continue
      return yield* invalid(
        `"${name}" of ${file} is in the named store ${store!.key}, which nothing provides`,
        "Export a Layer with that store as `layer` of the module"
      )
    }
    return services
  }).pipe(Layer.effectContext)

/** Returns the exports of a module. */
export const importModule = (
  file: string,
  invalid: Invalid
): Effect.Effect<Readonly<Record<string, unknown>>, StoreError> =>
  Effect.tryPromise({
    try: () => import(pathToFileURL(path.resolve(file)).href),
    catch: (error) =>
      invalid(`The module ${file} can't be loaded: ${String(error)}`, "Check it by running it with node")
  })

/**
 * Returns the members that a module offers: those of its default export, or else its named exports. It leaves out
 * everything else, such as Schemas. `layer` has their services.
 */
export const loadModule = Effect.fnUntraced(function* (file: string, outcome = "The server was not started") {
  const invalid: Invalid = (why, advice) => invalidInput(`${why}. ${outcome}. ${advice}`)
  const exports = yield* importModule(file, invalid)
  const offered = exports["default"] ?? exports
  const members = Object.entries(offered).filter(([, handle]) => memberOf(handle) !== undefined)
  if (members.length === 0) {
    return yield* invalid(
      `The module ${file} exports no collection, lock, tuple space or function`,
      "Export them by name, or as one default export. It must use the same copy of Weft as this command"
    )
  }
  const { layer = Layer.empty } = exports
  if (!Layer.isLayer(layer) && memberOf(layer) === undefined)
    return yield* invalid(
      `The export \`layer\` of ${file} is not a Layer`,
      "Export a Layer with the services of its functions, or rename it"
    )
  // The cast is a claim that `servicesOf` checks by building the Layer.
  const given = (Layer.isLayer(layer) ? layer : Layer.empty) as Layer.Layer<never, unknown, Store>
  return { members: Object.fromEntries(members), layer: servicesOf(file, given, members, invalid) }
})
