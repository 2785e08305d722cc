/**
 * Loads the user's module for `weft serve --module`, and picks out the collections, locks, tuple spaces and functions
 * that the server shall offer.
 */
import * as path from "node:path"
import { pathToFileURL } from "node:url"
import * as Effect from "effect/Effect"
import * as Predicate from "effect/Predicate"
import { Store } from "@weft/domain/Store"
import { invalidInput } from "@weft/domain/internal/errors"
import { kinds } from "../../collections/kinds.ts"

const invalid = (why: string, advice: string) => invalidInput(`${why}. The server was not started. ${advice}`)

const memberOf = (handle: unknown) => kinds.map((kind) => kind.memberOf(handle)).find(Predicate.isNotUndefined)

/**
 * Returns the members that a module offers: those of its default export, or else its named exports. It leaves out
 * everything else, such as Schemas.
 */
export const loadModule = Effect.fnUntraced(function* (file: string) {
  const exports: Readonly<Record<string, unknown>> = yield* Effect.tryPromise({
    try: () => import(pathToFileURL(path.resolve(file)).href),
    catch: (error) =>
      invalid(`The module ${file} can't be loaded: ${String(error)}`, "Check it by running it with node")
  })
  const offered = exports["default"] ?? exports
  const members = Object.entries(offered).filter(([, handle]) => memberOf(handle) !== undefined)
  if (members.length === 0) {
    return yield* invalid(
      `The module ${file} exports no collection, lock, tuple space or function`,
      "Export them by their names, or as one record by default. It must use the same copy of Weft as this command"
    )
  }
  const [foreign] = members.find(([, handle]) => (memberOf(handle)!.store ?? Store).key !== Store.key) ?? []
  if (foreign === undefined) return Object.fromEntries(members)
  return yield* invalid(`"${foreign}" of ${file} is in a named store`, "Serve several stores by StoreServer.layerWith")
})
