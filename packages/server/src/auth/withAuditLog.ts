/**
 * Writes the audit log of a server: who has changed which collections. The server adds a record to each commit that
 * changes a collection, so the change and its record take effect together. For clients of the raw store, a wrapper of
 * the backend adds the record. Typed calls are transactions of the server's process, so a participant adds it.
 *
 * A commit belongs to one store, so each store of an API has a log of its own: `Store`, named stores and partitions.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import type * as Scope from "effect/Scope"
import type { Backend } from "@weft/domain/Backend"
import type { CommitId, CommitRequest, Write } from "@weft/domain/core/commits/Commit"
import { placeholderOf } from "@weft/domain/core/commits/JournalEntry"
import { maxAppendIndex } from "@weft/domain/core/commits/Limits"
import { rangesOfTake } from "@weft/domain/core/commits/Writes"
import { type Key, prefixEnd, successor } from "@weft/domain/core/keys/Key"
import { decodePart } from "@weft/domain/core/keys/KeyDecode"
import { typeBytes } from "@weft/domain/core/keys/KeyCodec"
import * as Cells from "@weft/domain/core/sessions/SessionCells"
import { perCollection } from "@weft/domain/core/SystemKeys"
import { withExpiry } from "@weft/domain/core/values/ValueMetadata"
import {
  type Attempt,
  Description,
  inBackground,
  IsAudited,
  type Participant,
  storeMillis
} from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { untraced } from "@weft/domain/internal/client"
import { Caller } from "./Caller.ts"
import { audit, type Commit } from "./Permissions.ts"
import { recentKeysOf, type ServedWrapper } from "./ServedStore.ts"

const { base } = Description.of(audit)!

const registerSchema: Effect.Effect<number, StoreError, Store> = base.operation("audit", (tx) =>
  base.values.registerSchema(tx)
)

/** Runs forever. Reading the oldest record removes those that have expired. */
const removeExpired = Effect.repeat(Effect.ignore(untraced(audit.values({ limit: 1 }))), Schedule.spaced("1 hour"))

/** Registers the schema of the records in a store, and returns its number. Removes old records until the scope ends. */
export const openAudit: Effect.Effect<number, StoreError, Store | Scope.Scope> = Effect.andThen(
  Effect.forkScoped(removeExpired),
  registerSchema
)

/** Returns the record of a commit, or `undefined` if the commit changes no collection. */
const recordOf = (
  writes: ReadonlyArray<Write>,
  { atMillis, caller, id }: { atMillis: number; id?: CommitId; caller: Caller | undefined }
): typeof Commit.Type | undefined => {
  const collections = namesOf(writes)
  if (collections.length === 0) return undefined
  const user = caller?.user
  const administrator = caller?._tag === "Administrator" ? caller.name : undefined
  const cleanupOf = usersCleanedUpBy(writes).filter((owner) => owner !== user)
  return {
    ...id,
    ...(user !== undefined && { user }),
    ...(administrator !== undefined && { administrator }),
    atMillis,
    collections,
    ...(cleanupOf.length > 0 && { cleanupOf })
  }
}

const encode = (commit: typeof Commit.Type, schemaNumber: number) =>
  withExpiry(base.codec!.encode(commit, schemaNumber, base.items), commit.atMillis + base.timeToLiveMillis)

/**
 * Makes two kinds of transactions of a store append an audit record. The first kind runs in a fiber with `IsAudited`,
 * and is recorded under that fiber's `Caller`. The second kind cleans up after a user, whichever fiber runs it.
 *
 * `opened` is the result of `openAudit`. Without it, the first transaction that needs a record opens the log, and fails
 * if it can't. So a server starts while that store is down, and writes nothing to a store that its clients only read.
 */
export const auditTransactions = (store: Store.Shape, opened?: number): void => {
  const { engine } = store
  if (engine.audit !== undefined) return
  let schemaNumber = opened
  // The log's own upkeep gets no record.
  const forUpkeep = Effect.provideContext(Context.add(Context.make(Store, store), IsAudited, false))
  const open = Effect.map(forUpkeep(registerSchema), (number) => {
    // Concurrent transactions may each get here.
    if (schemaNumber === undefined) engine.fork(inBackground(forUpkeep(removeExpired)))
    schemaNumber = number
  })
  // Whether the transactions of a context are recorded under the name of its caller.
  const names = Context.get(IsAudited)
  const participantOf = (context: Context.Context<never>): Participant => {
    let recorded: Attempt | undefined
    return {
      beforeCommit: (attempt, isWriting) => {
        if (!isWriting || attempt === recorded) return
        recorded = attempt
        const { journal } = attempt
        const writes = journal.writes()
        // If this process reaches the store as a user, it cleans up only after itself.
        const isOwn = (owner: string) => owner === engine.backend.capabilities.user
        if (!names(context) && usersCleanedUpBy(writes).every(isOwn)) return
        const caller = names(context) ? Context.getOrUndefined(context, Caller) : undefined
        const atMillis = storeMillis(engine.backend.capabilities, attempt.transaction.clock())
        const commit = recordOf(writes, { atMillis, caller })
        if (commit === undefined) return
        if (schemaNumber === undefined)
          return attempt.abort({ _tag: "Restart", reason: "the audit log was not open", first: open })
        const value = encode(commit, schemaNumber)
        const key = { prefix: base.items, index: Math.min(journal.lastAppendIndex + 1, maxAppendIndex), suffix: "" }
        // Append the record as a maintenance write. Otherwise it would prevent the requeuing of an interrupted take's
        // items.
        journal.asMaintenance(() => journal.append(placeholderOf(key, key.index), key, value))
      }
    }
  }
  engine.audit = { names, participantOf, callerOf: Context.pick(IsAudited, Caller) }
}

/** Wraps a backend so that its commits also append their records to the audit log. */
export const withAuditLog = (backend: Backend["Service"], caller: Caller, schemaNumber: number): ServedWrapper => {
  const recorded = (request: CommitRequest, atMillis: number): CommitRequest => {
    const { id, writes } = request
    // A request without an id gets no record. If it has writes, the store refuses it anyway.
    const commit = id && recordOf(writes, { atMillis, id, caller })
    if (commit === undefined) return request
    const value = encode(commit, schemaNumber)
    // The client may be a server with an audit log, whose own record is in the request.
    let index = 0
    for (const write of writes)
      if (write._tag === "Append" && write.prefix === base.items) index = Math.max(index, write.index + 1)
    return { ...request, writes: [...writes, { _tag: "Append", prefix: base.items, index, suffix: "", value }] }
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
const usersCleanedUpBy = (writes: ReadonlyArray<Write>): ReadonlyArray<string> => {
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

const stringTypeByte = String.fromCharCode(typeBytes.string)

/** The ranges whose keys have the name of a collection. In each, the name begins after `at` bytes. */
const collectionKeyRanges = ["", ...Object.values(perCollection)].map((root) => ({
  at: root.length,
  start: root + stringTypeByte,
  end: prefixEnd(root + stringTypeByte)
}))

/**
 * Returns the name of the collection that a range of keys is in, or `undefined` for other cells of Weft. Returns `*` if
 * the range has keys of several collections. Only a client that is not Weft's own deletes such a range.
 */
const nameOf = (start: Key, end: Key = successor(start)): string | undefined => {
  const keys = collectionKeyRanges.find((each) => end > each.start && start < each.end)
  if (keys === undefined) return undefined
  if (start < keys.start) return "*"
  try {
    const { next, part } = decodePart(start, keys.at)
    return end <= prefixEnd(start.slice(0, next)) ? String(part) : "*"
  } catch {
    return "*"
  }
}
