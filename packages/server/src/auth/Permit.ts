/**
 * Remembers the version at which a user had the permission to write a collection. A take that waits must be a
 * transaction of one operation, so it can't run the check. It compares that version instead.
 */
import * as Effect from "effect/Effect"
import { memoize } from "effect/Function"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { Operation, type TxView } from "@weft/domain/unstable"
import { type Caller, isGranted } from "./Caller.ts"
import { permissions } from "./Permissions.ts"

type Check = Effect.Effect<void, StoreError, any>

export interface Permit {
  /** Runs `check`, and notes the version of the permissions that it has seen. */
  readonly after: (check: Check) => Check
  /** If this returns `true`, the transaction on `Store` can't commit after a change of the permissions. */
  readonly isCurrent: (tx: TxView) => boolean
}

const make = (user: string): Permit => {
  const key = encode([permissions.name, true, user])
  let version: number | undefined
  const note = Operation.make(Store, "permissions.version", (tx) => void (version = tx.versionOf(key)))
  return {
    after: (check) => Tx.transact(Effect.andThen(check, note)),
    isCurrent: (tx) => tx.versionOf(key) === version
  }
}

/** A caller keeps its permits, so that only its first wait needs a further read. */
const permitsOf = memoize((_: Caller) => new Map<string, Permit>())

/** Returns `undefined` for a caller that can't lose the permission. */
export const permitOf = (caller: Caller, name: string): Permit | undefined => {
  if (caller._tag === "Administrator" || isGranted(caller, [{ kind: "collection", name, isWrite: true }]))
    return undefined
  const permits = permitsOf(caller)
  if (!permits.has(name)) permits.set(name, make(caller.user))
  return permits.get(name)
}
