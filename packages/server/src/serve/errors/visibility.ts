/**
 * Decides who may see the details of a failure. A function or a query runs with the server's permissions, so its errors
 * may quote keys and values that its caller can't read: in a message of a Schema or a migration, or as the other entry
 * of a unique index. A message does not show where its data came from, so the decision uses only the error's tag, code
 * and collection.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { isDenial } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { Caller, currentCaller } from "../../auth/Caller.ts"
import { requirePermissions } from "../../auth/permitted.ts"
import { ReachesRawStore } from "../../auth/rawStore.ts"
import { isRetriesExhausted } from "../../protocol/protocolError.ts"

/**
 * Whether the caller may see defects: only an administrator who can read the whole raw store. It is `false` for a
 * shared run of a live query, which has no caller.
 */
export const seesDefects: Effect.Effect<boolean> = Effect.map(
  Effect.all([Effect.serviceOption(Caller), ReachesRawStore]),
  ([caller, reaches]) => reaches && Option.exists(caller, ({ _tag }) => _tag === "Administrator")
)

/** Tells whether the current caller may see all of an error. Fails if the caller's permissions can't be read. */
export type MaySee = (error: unknown) => Effect.Effect<boolean, StoreError>

/**
 * Shows details to all but end users. For errors that quote no other user's data, but may name the hosts, paths and
 * roles of the store.
 */
export const unlessEndUser: MaySee = () => Effect.map(currentCaller, ({ _tag }) => _tag !== "EndUser")

const mayQuoteData = (error: unknown): boolean => {
  if (!StoreError.is(error)) return isRetriesExhausted(error)
  const { reason } = error
  switch (reason._tag) {
    case "InvalidInput":
      return !["InvalidPage", "NeedsOwnStore", "NondeterministicSchema", "WriteInQuery"].includes(reason.code ?? "")
    case "Denied":
      return reason.key !== undefined
    case "Corrupt":
    case "LimitExceeded":
    case "NotUnique":
    case "SchemaMismatch":
    case "Undecodable":
      return true
    case "Closed":
    case "CommitUnknown":
    case "Overloaded":
    case "Unauthenticated":
    case "Unavailable":
    case "UnsupportedEffect":
      return false
  }
}

/**
 * For the errors of a function or a query: shows details that quote a collection's data only to callers who may read
 * that collection. `offers` tells whether the server exposes a collection of the function's store to the current
 * caller, permissions aside.
 */
export const ifReadable = (offers: (collection: string) => Effect.Effect<boolean>): MaySee =>
  Effect.fnUntraced(function* (error) {
    if (!(yield* unlessEndUser(error))) return false
    if (!mayQuoteData(error) || (yield* seesDefects)) return true
    const name = StoreError.is(error) && "collection" in error.reason ? error.reason.collection : undefined
    if (name === undefined || !(yield* offers(name))) return false
    const allowed = Effect.as(requirePermissions([{ kind: "collection", name, isWrite: false }]), true)
    return yield* Effect.catchIf(allowed, isDenial, () => Effect.succeed(false))
  })
