/**
 * Lets several copies of Weft work together in one process. Bundlers such as Next.js evaluate a package more than once,
 * so a store may come from another copy than the collections that use it.
 *
 * Copies of one version recognize each other's objects (`core/typeId.ts`), and share what they remember about them.
 * Copies of different versions share nothing, and refuse each other's stores, connections and handles.
 */
import * as Effect from "effect/Effect"
import { invalidInput } from "./errors.ts"
import type { StoreError } from "./StoreError.ts"

/** The version of Weft's packages. A test compares it with each `package.json`. The build appends the commit. */
export const weftVersion: string = "0.2.0"

/**
 * Returns the one value that all copies of this version have under `name`. The first copy makes it. Use it for state of
 * a module: with a counter for each copy, for example, two copies would make the same id.
 */
export const sharedByCopies = <A>(name: string, make: () => A): A =>
  ((globalThis as Record<symbol, A | undefined>)[Symbol.for(`@weft/${weftVersion}/${name}`)] ??= make())

/** The error for an object of another version. `what` names the object. */
export const otherVersion = (what: string, version: string): StoreError =>
  invalidInput(
    `This process has two versions of Weft: ${what} is from ${version}, but the code that uses it is from ${weftVersion}. ` +
      "Nothing was done. Install one version of all @weft packages (`npm ls @weft/domain` lists them), and restart."
  )

/** Succeeds with `value` if `version` is that of this copy. */
export const ifSameVersion = <A>(what: string, version: string, value: A): Effect.Effect<A, StoreError> =>
  version === weftVersion ? Effect.succeed(value) : Effect.fail(otherVersion(what, version))

/**
 * Attaches descriptions to objects of one `kind`, so that every copy finds them. `get` throws `StoreError` for an object
 * of another version. A description is a property, because a `WeakMap` is slow and programs make a mutex for each use.
 */
export const descriptionsOf = <D>(kind: string) => {
  type Described = Record<symbol, readonly [version: string, description: D] | undefined>
  const key = Symbol.for(`@weft/description/${kind}`)
  return {
    set: <A extends object>(object: A, description: D): A => {
      ;(object as Described)[key] = [weftVersion, description]
      return object
    },
    get: (object: unknown): D | undefined => {
      const found = (object as Described | null | undefined)?.[key]
      if (found !== undefined && found[0] !== weftVersion) throw otherVersion(`a ${kind}`, found[0])
      return found?.[1]
    }
  }
}

/** Brands backends. A backend that wraps another one with `...` keeps the brand. */
export const backendVersions = /* @__PURE__ */ descriptionsOf<true>("backend")

/**
 * For a backend, the function that returns its *place*: where it has opened its store (`admin/backup/sources.ts`). The
 * random name of a location does not tell, because a copy has it too, and it is lost with the data. `address` is a hash
 * of the file or the URL. `machine` is a hash of the host name, since on another host that address may be another place.
 */
export const places =
  /* @__PURE__ */ descriptionsOf<() => { readonly address: string; readonly machine: string }>("place")
