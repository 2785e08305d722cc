/**
 * A *viewer* is the person who looks at a store, on the dashboard or on the command line. This file checks a viewer's
 * permissions, and opens collections for it from the catalog, without the code of their applications.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Catalog from "@weft/domain/Catalog"
import type { Store } from "@weft/domain/Store"
import { denied, invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { covers, missingPermission, type Need, type Permissions } from "../auth/needs.ts"
import { asShown } from "./secrets.ts"

export type Read<A> = Effect.Effect<A, StoreError, Store>

export interface Viewer {
  /** `undefined` for an administrator. */
  readonly user: { readonly name: string; readonly permissions: Permissions } | undefined
  /** If true, the viewer can't change anything, whatever its permissions. */
  readonly isReadOnly: boolean
}

export const administrator: Viewer = { user: undefined, isReadOnly: false }

export const may = ({ user }: Viewer, need: Need): boolean => user === undefined || covers(user.permissions, need)

export const mayRead = (viewer: Viewer, name: string): boolean =>
  may(viewer, { kind: "collection", name, isWrite: false })

export const mayWrite = (viewer: Viewer, name: string): boolean =>
  !viewer.isReadOnly && may(viewer, { kind: "collection", name, isWrite: true })

/**
 * Opens collections without the regular expressions of their stored Schemas. A user may have stored a pattern that
 * would block the server. Without its patterns a value can't be checked, so such a collection can only be read.
 */
export const withoutPatterns = Effect.provideService(Catalog.StoredChecks, "bounded")

export type EntryOf<K extends Catalog.Entry["kind"]> = Extract<Catalog.Entry, { readonly kind: K }>

/** Fails with `Denied` unless the viewer may use a collection in this way. */
export const requireAccess = Effect.fnUntraced(function* (viewer: Viewer, name: string, access: "read" | "write") {
  const need: Need = { kind: "collection", name, isWrite: access === "write" }
  if (viewer.user !== undefined && !may(viewer, need)) return yield* denied(missingPermission(viewer.user.name, need))
  if (need.isWrite && viewer.isReadOnly) return yield* denied("This dashboard is read-only. Nothing was changed")
})

/** Opens a collection. Permissions are checked first, so the error does not reveal whether the collection exists. */
export const open = Effect.fnUntraced(function* (viewer: Viewer, name: string, access: "read" | "write") {
  yield* requireAccess(viewer, name, access)
  const entry = Option.getOrUndefined(yield* withoutPatterns(Catalog.get(name)))
  if (entry === undefined) return yield* invalidInput(`The store has no collection ${JSON.stringify(name)}`)
  if (entry.kind !== "unreadable") return yield* asShown(entry)
  return yield* invalidInput(`Only its applications can read ${JSON.stringify(name)}: ${entry.reason}`)
})

/** Fails unless a collection is of this kind. */
export const ofKind =
  <K extends Catalog.Entry["kind"]>(kind: K) =>
  (entry: Catalog.Entry): Effect.Effect<EntryOf<K>, StoreError> => {
    const isOfKind = (each: Catalog.Entry): each is EntryOf<K> => each.kind === kind
    return isOfKind(entry)
      ? Effect.succeed(entry)
      : Effect.fail(invalidInput(`${JSON.stringify(entry.name)} is a ${entry.kind}, not a ${kind}`))
  }
