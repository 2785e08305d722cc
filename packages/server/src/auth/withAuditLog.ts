/**
 * Writes the audit log of a server: who has changed which collections. The server adds a record to each commit that
 * changes a collection, so the change and its record take effect together.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schedule from "effect/Schedule"
import type * as Scope from "effect/Scope"
import { Backend } from "@weft/domain/Backend"
import type { CommitRequest, Write } from "@weft/domain/core/commits/Commit"
import { rangesOfTake } from "@weft/domain/core/commits/Writes"
import { type Key, prefixEnd, successor } from "@weft/domain/core/keys/Key"
import { decodePart } from "@weft/domain/core/keys/KeyDecode"
import { typeBytes } from "@weft/domain/core/keys/KeyCodec"
import * as Cells from "@weft/domain/core/sessions/SessionCells"
import { perCollection } from "@weft/domain/core/SystemKeys"
import { withExpiry } from "@weft/domain/core/values/ValueMetadata"
import { Description, storeMillis } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { audit, type Commit } from "./Rights.ts"
import { recentKeysOf, type ServedStore } from "./ServedStore.ts"

const { base } = Description.of(audit)!

/** Registers the schema of the records in a store, and returns its number. Removes old records until the scope ends. */
export const openAudit: Effect.Effect<number, StoreError, Store | Scope.Scope> = Effect.gen(function* () {
  // Reading the oldest record removes those that have expired.
  yield* Effect.forkScoped(Effect.repeat(Effect.ignore(audit.values({ limit: 1 })), Schedule.spaced("1 hour")))
  return yield* base.operation("audit", (tx) => base.values.registerSchema(tx))
})

/**
 * Wraps a backend so that its commits also append their records to the audit log. `user` is `undefined` for an
 * administrator.
 */
export const withAuditLog = (
  backend: Backend["Service"],
  user: string | undefined,
  schemaNumber: number
): ServedStore => {
  const recorded = (request: CommitRequest, nowMillis: number): CommitRequest => {
    const collections = namesOf(request.writes)
    // A request without an id gets no record. If it has writes, the store refuses it anyway.
    if (request.id === undefined || collections.length === 0) return request
    const cleanupOf = cleanedUp(request.writes).filter((owner) => owner !== user)
    const commit: typeof Commit.Type = {
      ...request.id,
      ...(user !== undefined && { user }),
      atMillis: nowMillis,
      collections,
      ...(cleanupOf.length > 0 && { cleanupOf })
    }
    const value = withExpiry(base.codec!.encode(commit, schemaNumber, base.items), nowMillis + base.timeToLiveMillis)
    return {
      ...request,
      writes: [...request.writes, { _tag: "Append", prefix: base.items, index: 0, suffix: "", value }]
    }
  }
  return {
    capabilities: backend.capabilities,
    read: (request) => backend.read(request),
    commit: (requests) =>
      Clock.clockWith((clock) => {
        const now = storeMillis(backend.capabilities, clock)
        return backend.commit(requests.map((each) => recorded(each, now)))
      }),
    changes: (request) => backend.changes(request),
    raiseEpoch: backend.raiseEpoch,
    recentKeys: recentKeysOf(backend),
    outcome: (id) => backend.outcome(id)
  }
}

/** Returns the users whose cleanup actions these writes delete. A process deletes such an action when it has run it. */
const cleanedUp = (writes: ReadonlyArray<Write>): ReadonlyArray<string> => {
  const { cleanup } = Cells.prefixes
  const owners = writes.flatMap((write) => {
    const sid =
      write._tag === "Delete" && write.key.startsWith(cleanup) ? Cells.trySidOf(write.key, cleanup) : undefined
    // `userOf` expects a slash after the user in the id of a session. A session that a server holds for a user has a
    // colon there.
    return (sid && Cells.userOf(sid.replace(":", "/"))) || []
  })
  return [...new Set(owners)]
}

/** The collections whose data or schemas some writes change. Other cells of Weft itself belong to none. */
const namesOf = (writes: ReadonlyArray<Write>): ReadonlyArray<string> =>
  [...new Set(writes.flatMap(namesOfWrite))].filter((name) => name !== undefined)

const namesOfWrite = (write: Write): ReadonlyArray<string | undefined> => {
  if (write._tag === "DeleteRange") return [nameOf(write.start, write.end)]
  if (write._tag === "Take") return rangesOfTake(write).map(({ end, start }) => nameOf(start, end))
  return [nameOf(write._tag === "Append" ? write.prefix : write.key)]
}

const firstName = String.fromCharCode(typeBytes.string)

/** The ranges whose keys have the name of a collection. In each, the name begins after `at` bytes. */
const named = ["", ...Object.values(perCollection)].map((root) => ({
  at: root.length,
  start: root + firstName,
  end: prefixEnd(root + firstName)
}))

/**
 * Returns the name of the collection that a range of keys is in, or `undefined` for other cells of Weft. Returns `*` if
 * the range has keys of several collections. Only a client that is not Weft's own deletes such a range.
 */
const nameOf = (start: Key, end: Key = successor(start)): string | undefined => {
  const keys = named.find((each) => end > each.start && start < each.end)
  if (keys === undefined) return undefined
  if (start < keys.start) return "*"
  try {
    const { next, part } = decodePart(start, keys.at)
    return end <= prefixEnd(start.slice(0, next)) ? String(part) : "*"
  } catch {
    return "*"
  }
}

/**
 * Returns the backend of the context, wrapped by `withAuditLog`. It is for administrators who act inside the server.
 */
export const audited: Effect.Effect<Backend["Service"], StoreError, Backend | Scope.Scope> = Effect.gen(function* () {
  const backend = yield* Backend
  const store = Context.get(yield* Layer.build(Store.layer(Layer.succeed(Backend, backend))), Store)
  return withAuditLog(backend, undefined, yield* Effect.provideService(openAudit, Store, store))
})
