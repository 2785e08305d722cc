/**
 * Runs a server's background tasks for its users. Their own processes can't do these, because they see only their own
 * sessions:
 *
 * - The server watches the heartbeats of all sessions (`SessionWatch.ts`). So it notices the death of every process,
 *   and releases what that process held.
 * - It initializes the base value of the fencing tokens (their origin) in each epoch.
 * - It ends each session that holds something to which its user has lost the permission. So the user can't keep a lock,
 *   or have a stored cleanup action run at a later time of its choice.
 */
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Schedule from "effect/Schedule"
import type * as Scope from "effect/Scope"
import { prefixEnd, successor } from "@weft/domain/core/keys/Key"
import * as Cells from "@weft/domain/core/sessions/SessionCells"
import { Operation } from "@weft/domain/unstable"
import { endSessionWith, inBackground, onCall } from "@weft/domain/internal"
import * as Sessions from "@weft/domain/internal/Sessions"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import { untraced } from "@weft/domain/internal/client"
import { Access } from "./Access.ts"
import { mayHold } from "./heldNeeds.ts"
import { noPermissions, type Permissions } from "./needs.ts"
import { permissions } from "./Permissions.ts"
import { isEndUser } from "../protocol/connection/userNames.ts"

/** The number of cleanup actions to read in one batch. */
const pageSize = 256

/** Backoff after a failure of the store, in milliseconds. */
const retryMillis = 250

/** Opens a session, which as a side effect sets the origin of the fencing tokens. Then waits for the next epoch. */
const setTokenOrigin = Effect.gen(function* () {
  const { engine } = yield* Store
  const session = yield* Effect.scoped(Sessions.make())
  if (!session.isOutdated()) yield* engine.awaitEpochAfter(engine.epoch)
})

/** Ends each session that has a cleanup action for which its user no longer has the permission. */
const endForbidden = Effect.fnUntraced(function* (all: ReadonlyMap<string, Permissions>) {
  const { cleanup } = Cells.prefixes
  const accessByUser = new Map<string, Access>()
  const end = prefixEnd(cleanup)
  for (let start = cleanup; ;) {
    const page = yield* Operation.make(Store, "permissions.actions", (tx) => tx.peek({ start, end, limit: pageSize }))
    for (const { key, value } of page) {
      const sid = Cells.trySidOf(key, cleanup) ?? ""
      const user = Cells.userOf(sid) ?? Cells.clientUserOf(sid)
      // Only the connection of an end user knows its roles. Each renewal of its session checks them.
      if (user === undefined || isEndUser(Cells.clientUserOf(sid))) continue
      const entry = all.get(user) ?? noPermissions
      if (!accessByUser.has(user)) accessByUser.set(user, new Access(user, entry))
      // A user of the raw store writes its cleanup actions itself. For a typed client, the server has written them.
      if (Cells.userOf(sid) === undefined ? mayHold(entry, value) : accessByUser.get(user)!.mayStoreCleanup(key, value))
        continue
      // The user may have been granted the permission since `all` was read. Then `enforcePermissions` starts over.
      if (!Equal.equals(yield* permissionsOfAll, all)) return
      yield* Effect.catchCause(endSessionWith(Store, key), (cause) =>
        Effect.logWarning(`User ${JSON.stringify(user)} lost a permission, but what it held can't be released`, cause)
      )
    }
    if (page.length < pageSize) return
    start = successor(page.at(-1)!.key)
  }
})

const permissionsOfAll = Effect.map(permissions.entries(), (entries) => new Map(entries))

/** Ends the forbidden sessions, and then waits until any permission changes. */
const enforcePermissions = Effect.flatMap(permissionsOfAll, (all) =>
  Effect.andThen(
    endForbidden(all),
    Tx.transact(Effect.flatMap(permissionsOfAll, (now) => (Equal.equals(now, all) ? Tx.retry : Effect.void)))
  )
)

const forkForever = <A, E>(work: Effect.Effect<A, E, Store>) =>
  Effect.forkScoped(inBackground(Effect.forever(untraced(Effect.retry(work, Schedule.spaced(retryMillis))))))

/** Runs until the scope ends. */
export const superviseUsers: Effect.Effect<void, never, Store | Scope.Scope> = Effect.all(
  [forkForever(onCall(Store)), forkForever(setTokenOrigin), forkForever(enforcePermissions)],
  { discard: true }
)
