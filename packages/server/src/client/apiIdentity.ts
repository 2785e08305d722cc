/**
 * Decides whether a remote handle belongs to a connection. Both are made from an API: an object of collections and
 * functions, its members. The names of the members alone can't decide that, because two services may each have a map
 * `settings`.
 */
import { sharedByCopies, weftVersion } from "@weft/domain/internal/copies"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/** What tells one API from another. */
export interface ApiIdentity {
  /** The key under which Effect's context has the connection of this API. */
  readonly key: string
  /** The collections, functions and declarations, by their tags. */
  readonly handles: ReadonlyMap<string, object>
}

/** The member from which a remote handle was made. */
export interface Origin {
  readonly api: ApiIdentity
  readonly tag: string
}

export const keyPrefix = `@weft/${weftVersion}/remote/`

const registry = sharedByCopies("apis", () => ({ count: 0, implemented: new WeakMap<object, ReadonlyArray<object>>() }))

export const identityOf = (handles: ApiIdentity["handles"]): ApiIdentity => ({
  key: keyPrefix + registry.count++,
  handles
})

/** For each real handle, the declarations that `Api.implement` has paired it with. */
export const { implemented } = registry

const isSame = (a: object, b: object): boolean =>
  a === b || implemented.get(a)?.includes(b) === true || implemented.get(b)?.includes(a) === true

const isSubset = (a: ApiIdentity, b: ApiIdentity): boolean =>
  [...a.handles].every(([tag, handle]) => b.handles.has(tag) && isSame(handle, b.handles.get(tag)!))

/** The rules by which the API of a connection matches the API of a handle, the strictest first. */
export const matches: ReadonlyArray<(origin: Origin, other: ApiIdentity) => boolean> = [
  ({ api }, other) => api === other,
  // A module may name only the members that it uses: `Collections.remote({ users })`.
  ({ api, tag }, other) => other.handles.has(tag) && (isSubset(api, other) || isSubset(other, api))
]

export const belongsTo = (origin: Origin, other: ApiIdentity): boolean => matches.some((it) => it(origin, other))

/** Names APIs in a message. */
export const shown = (apis: ReadonlyArray<ApiIdentity>): string =>
  apis.map(({ handles }) => `{ ${[...handles.keys()].join(", ")} }`).join(" and ")

const notSent = (tag: string, why: string): StoreError => invalidInput(`${tag} was not sent: ${why}`)

const advice = "Give the Layer the same object as the remote handles"

/** The error for a handle whose API has no client. `provided` are the APIs that have one. */
export const notInLayer = (tag: string, provided: ReadonlyArray<ApiIdentity>): StoreError =>
  notSent(tag, `the client's Layer is for another API: ${shown(provided)}. ${advice}`)

export const severalConnections = (tag: string, matching: ReadonlyArray<ApiIdentity>): StoreError =>
  notSent(tag, `it matches several clients: ${shown(matching)}. ${advice}`)

export const wrongConnectionError = (tag: string): StoreError =>
  notSent(tag, "this live client is for another API. Use Live.clientOf(query)")
