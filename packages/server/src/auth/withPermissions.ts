/**
 * Restricts a store to what one user may read and write. A server wraps the raw store in this for each user.
 * `Access.ts` decides on single keys. This file keeps those decisions right while the user's permissions change.
 *
 * - **A commit** also checks that the user's permissions are unchanged since the server read them. So a revocation
 *   takes effect with the next commit, whatever runs concurrently.
 * - **A read** succeeds only if the user had the permission at the version that it shows.
 * - **A turn** is only for a user who may write all its keys.
 * - **The keys of recent commits** are only those that the user may read, and none if the permissions have changed. The
 *   client then drops its read cache.
 * - **A stream of changes** has only what the user may read. When the permissions change, the server restarts it with
 *   the new ones.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import type { Backend } from "@weft/domain/Backend"
import type { Change, ChangesRequest, CommitRequest, RecentKeys, Reply } from "@weft/domain/core/commits/Commit"
import { type Channel, prefixOf } from "@weft/domain/core/keys/Channels"
import { type Key, prefixEnd } from "@weft/domain/core/keys/Key"
import { encode, encodePart } from "@weft/domain/core/keys/KeyCodec"
import { format, formatEntry } from "@weft/domain/core/keys/KeyDecode"
import type { Version } from "@weft/domain/core/commits/Version"
import * as SystemKeys from "@weft/domain/core/SystemKeys"
import { outsideTransactions } from "@weft/domain/internal"
import { storeError } from "@weft/domain/internal/errors"
import { Store } from "@weft/domain/Store"
import * as StoreError from "@weft/domain/StoreError"
import { Access } from "./Access.ts"
import { collectionRoots, partsWithin } from "./keyRanges.ts"
import { noPermissions } from "./needs.ts"
import { checkOwnCells, sessionsOf, type Stored, tooManySessions, type Verdict } from "./ownCells.ts"
import { permissions } from "./Permissions.ts"
import { recentKeysOf, type ServedWrapper } from "./ServedStore.ts"

/**
 * The permissions of a user, as the server has last read them. `version` is the version of the cell that holds them: 0
 * if there is no such cell, and -1 if the server has yet to read it.
 */
interface KnownPermissions {
  readonly version: Version
  readonly access: Access
  /** The permissions are known to be the same up to this version of the store. */
  sameUpTo: Version
}

const unknownPermissions = (user: string): KnownPermissions => ({
  version: -1,
  access: new Access(user, noPermissions),
  sameUpTo: -1
})

/**
 * Returns `backend` as `user` may use it. `store` is opened on the same backend, and is used to read the user's
 * permissions.
 */
export const withPermissions = (backend: Backend["Service"], store: Store.Shape, user: string): ServedWrapper => {
  /** The key of the user's permissions in the store. */
  const permissionsKey = encode([permissions.name, true, user])
  let known = unknownPermissions(user)

  // Reads the present permissions. The dashboard calls this store from within transactions, which this read must not
  // join.
  const reloadPermissions = Effect.map(permissions.getVersioned(user), (found) => {
    const version = Option.isSome(found) ? found.value.version : 0
    if (version !== known.version) {
      known = {
        version,
        access: new Access(user, Option.isSome(found) ? found.value.value : noPermissions),
        sameUpTo: version
      }
    }
    return known
  }).pipe(Effect.provideService(Store, store), outsideTransactions)

  const read: Backend["Service"]["read"] = (request) =>
    Effect.gen(function* () {
      // Check before the read, too, so that the store does no work for a read that is denied anyway.
      const deniedKey =
        known.access.unreadableKey(request) === undefined
          ? undefined
          : (yield* reloadPermissions).access.unreadableKey(request)
      if (deniedKey !== undefined) return yield* Effect.fail(storeError(denied(user, deniedKey)))
      // A turn makes other writers wait, so check it against the present permissions. A user without the permission
      // gets no turn, but still gets its read.
      const turn =
        request.turn && ((yield* reloadPermissions).access.mayTakeTurn(request.turn) ? request.turn : undefined)
      const reply = yield* backend.read({ ...request, turn, keys: [...request.keys, permissionsKey] })
      const cells = reply.cells.slice(0, -1)
      // The read has also fetched the cell with the permissions. If that is unchanged, `known` is still right. A read
      // of an older version (`at`) proves nothing about the present permissions, so then they are always read again.
      const isSame = request.at === undefined && (reply.cells.at(-1)?.version ?? 0) === known.version
      const { access } = isSame ? known : yield* reloadPermissions
      if ((reply.cells.at(-1)?.version ?? 0) === known.version) known.sameUpTo = Math.max(known.sameUpTo, reply.version)
      const key = access.unreadableKey(request)
      if (key !== undefined) return yield* Effect.fail(storeError(denied(user, key)))
      // `changed` lists the keys that have changed since the version that the client knows. Leave out those that the
      // user may not read.
      if (typeof reply.changed !== "object") return { ...reply, cells }
      const changed = reply.changed.filter((each) => access.mayRead(each))
      return { ...reply, cells, changed }
    })

  const commit: Backend["Service"]["commit"] = (requests) =>
    Effect.gen(function* () {
      const isAllowed =
        known.version >= 0 && requests.every((request) => known.access.forbiddenKey(request) === undefined)
      const { access, version } = isAllowed ? known : yield* reloadPermissions
      const verdicts = yield* checkCommits(backend, user, requests, isAllowed ? undefined : access)
      const checked = verdicts.map((verdict, i) => {
        if (verdict._tag !== "Allowed") return withoutEffect(requests[i]!)
        const { request } = verdict
        return request.seal ? request : { ...request, reads: [...request.reads, { key: permissionsKey, version }] }
      })
      const replies = yield* backend.commit(checked)
      return replies.map((reply, i) => replyFor(requests[i]!, reply, verdicts[i]!))
    })

  /**
   * Returns the reply that the user gets for a commit. If the commit has conflicted on the cell with the permissions,
   * `known` is outdated and is dropped. The user's reply does not name that key, because only the server has read it.
   */
  const replyFor = ({ id }: CommitRequest, reply: Reply, verdict: Verdict): Reply => {
    if (verdict._tag !== "Allowed") {
      // The store got a seal in place of this request (`withoutEffect`). If its reply is not a conflict, an earlier
      // copy of the commit may have taken effect while the user still had the permission. So the user gets that reply.
      if (reply._tag !== "Conflict" && id !== undefined) return reply
      if (verdict._tag === "TooManySessions") return overloadedReply(tooManySessions(user))
      const { key } = verdict
      return { _tag: "Refused", reason: "Denied", key, message: deniedWrite(user, key, known.access.mayRead(key)) }
    }
    if (reply._tag !== "Conflict") return reply
    const keys = reply.keys.filter(({ key }) => key !== permissionsKey)
    if (keys.length < reply.keys.length) known = unknownPermissions(user)
    return { ...reply, keys }
  }

  return {
    capabilities: { ...backend.capabilities, user },
    read,
    commit,
    changes: readableChanges(backend, user, permissionsKey, reloadPermissions),
    recentKeys: (from, to, channels) => readableKeys(backend, permissionsKey, known, from, to, channels),
    // Only an administrator may begin an epoch.
    raiseEpoch: undefined,
    outcome: (id) => backend.outcome(id)
  }
}

/**
 * Decides for each commit of a batch whether the user may make it. `access` is `undefined` if the caller has checked
 * already that it allows all these commits. Costs at most one read.
 */
const checkCommits = (
  backend: Backend["Service"],
  user: string,
  requests: ReadonlyArray<CommitRequest>,
  access: Access | undefined
): Effect.Effect<ReadonlyArray<Verdict>, StoreError.StoreError> => {
  const forbidden = requests.map((request) => access?.forbiddenKey(request))
  const checks = requests.map((request, i) => (forbidden[i] === undefined ? checkOwnCells(user, request) : undefined))
  const keys = [...new Set(checks.flatMap((check) => check?.actions ?? []))]
  const ranges = checks.some((check) => check?.opensSessions) ? [sessionsOf(user)] : []
  const decide = (stored: Stored) =>
    requests.map((request, i): Verdict => {
      const key = forbidden[i]
      return key === undefined
        ? (checks[i]?.verdict(stored) ?? { _tag: "Allowed", request })
        : { _tag: "Forbidden", key }
    })
  if (keys.length + ranges.length === 0) return Effect.succeed(decide(nothingStored))
  return Effect.map(backend.read({ keys, ranges }), ({ cells, ranges: [sessions = []], version }) =>
    decide({ actions: new Map(keys.map((key, i) => [key, cells[i]])), sessions: sessions.length, version })
  )
}

const nothingStored: Stored = { actions: new Map(), sessions: 0, version: 0 }

const overloadedReply = ({ limit, max, message }: StoreError.Overloaded): Reply => ({
  _tag: "Refused",
  reason: "Overloaded",
  message,
  exceeded: { limit, max, actual: max + 1 }
})

/**
 * Returns the keys that the commits between `from` and `to` have changed, as far as the user may read them. Returns an
 * empty list if the permissions may have changed, so that the client drops its read cache.
 */
const readableKeys = (
  backend: Backend["Service"],
  permissionsKey: Key,
  known: KnownPermissions,
  from: Version,
  to: Version,
  channels: ReadonlyArray<Channel> | undefined
): RecentKeys => {
  const { access, sameUpTo, version } = known
  if (version < 0 || version > from) return []
  // `known` is only certain up to `sameUpTo`, and the client may ask for a later `from`. So also look at the commits in
  // between, for a change of the permissions.
  const first = Math.min(from, sameUpTo)
  const commits = recentKeysOf(backend)(first, to, channels && [...channels, prefixOf(permissionsKey)])
  if (commits.length === 0 || commits.some((keys) => keys.includes(permissionsKey))) return []
  known.sameUpTo = Math.max(sameUpTo, to)
  return commits.slice(from - first).map((keys) => keys.filter((key) => access.mayRead(key)))
}

/**
 * Returns the method `changes` of the user's store. Each stream also watches the cell with the user's permissions. When
 * that changes, the stream subscribes again with the new permissions, from the version that it has reached.
 */
const readableChanges = (
  backend: Backend["Service"],
  user: string,
  permissionsKey: Key,
  reloadPermissions: Effect.Effect<KnownPermissions, StoreError.StoreError>
): Backend["Service"]["changes"] => {
  /**
   * `changedAt` is the version of the last change of the permissions that this stream has seen. It is needed if the
   * permissions were removed, because a cell that is absent has version 0.
   */
  const changes = (request: ChangesRequest, changedAt: Version = 0): Stream.Stream<Change, StoreError.StoreError> =>
    Stream.unwrap(
      Effect.map(reloadPermissions, ({ access, version: stored }) => {
        const version = Math.max(stored, changedAt)
        const asked = request.ranges ?? []
        const key = request.onlyReadable === true ? undefined : access.unreadableKey({ keys: [], ranges: asked })
        if (key !== undefined) return Stream.fail(storeError(denied(user, key)))
        let from = request.from
        const ranges = [
          ...(asked.length > 0 ? asked.flatMap((range) => partsWithin(access.readable, range)) : access.readable),
          { start: permissionsKey, end: prefixEnd(permissionsKey) }
        ]
        let lastChange = changedAt
        const isUpToDate = (change: Change): boolean => {
          const isOfPermissions = change._tag === "Commit" && change.changes.some(({ key }) => key === permissionsKey)
          if (isOfPermissions) lastChange = change.version
          return !isOfPermissions || change.version <= version
        }
        // Earlier permissions may have hidden changes since `from`. A client that uses this stream to maintain a
        // snapshot, or to follow the wait queue of a lock, would conclude that nothing has changed. So the stream
        // begins with a gap.
        const isIncomplete =
          request.onlyReadable === true && ((request.values !== false && stored === 0) || version > from)
        const gaps: ReadonlyArray<Change> = isIncomplete ? [{ _tag: "Gap", from, to: from, reason: "epoch" }] : []
        return backend.changes({ ...request, ranges }).pipe(
          Stream.takeWhile(isUpToDate),
          // The permissions may have changed during a gap, so subscribe again after one.
          Stream.takeUntil((change) => change._tag === "Gap"),
          Stream.tap((change) => Effect.sync(() => void (from = change._tag === "Gap" ? change.to : change.version))),
          Stream.map((change) => withoutKey(change, permissionsKey)),
          Stream.prepend(gaps),
          Stream.concat(Stream.suspend(() => changes({ ...request, from }, lastChange)))
        )
      })
    )

  return (request) => changes(request)
}

/**
 * Returns the request that the store gets in place of a refused one: a seal. The store then commits nothing under that
 * id, now or later, and so requests that depend on it have no effect either. If an earlier copy of the request has
 * taken effect, the store's reply says so.
 */
const withoutEffect = (request: CommitRequest): CommitRequest => ({
  ...request,
  reads: [],
  ranges: [],
  writes: [],
  ...(request.id !== undefined && { seal: true as const })
})

/** Hides the changes of `cell`, which has the user's permissions, from the user. */
const withoutKey = (change: Change, cell: Key): Change => {
  // The permissions may have changed in this gap, so the user may have missed changes of any collection.
  if (change._tag === "Gap" && change.collections?.some((prefix) => cell.startsWith(prefix)) === true)
    return { ...change, collections: undefined }
  if (change._tag !== "Commit") return change
  const changes = change.changes.filter(({ key }) => key !== cell)
  return changes.length > 0 ? { ...change, changes } : { _tag: "Progress", version: change.version }
}

/**
 * Builds the message for a denied write. A read of an index that is not built, or is far behind, writes to that index.
 * A user who only meant to read would not understand a denied write, so this case has its own message.
 */
const deniedWrite = (user: string, key: Key, isReadable: boolean): string => {
  const [, map] =
    /^\((".*"), null, (?:\d+n|"(?:indexes|todo|stale|build|dup|totalShare|totalCount|totalSum|totalCheck)")/.exec(
      format(key)
    ) ?? []
  return map === undefined || !isReadable
    ? denied(user, key, isReadable ? "write permission" : undefined).message
    : `User ${JSON.stringify(user)} may not write to ${map} or its indexes. Nothing was read or written. If you only meant to read, an index is not up to date: let a process that declares it, and may write to ${map}, read it once`
}

const { barriers, elections, latches, locks, modeLocks, sessions } = SystemKeys.shared
const typedRpcs = "the typed RPCs of the server (Collections.remote)"

/** The advice for a user who was denied a system cell, by key prefix. */
const systemAdvice: ReadonlyArray<readonly [prefixes: ReadonlyArray<Key>, advice: string]> = [
  [
    Object.values(SystemKeys.callMaps).flatMap((name) => collectionRoots.map((root) => root + encodePart(name))),
    "A server keeps the outcomes of functions and writes there, and no permission covers it. Give that server an administrator's token for its store"
  ],
  [
    Object.values(SystemKeys.perCollection),
    `Ask an administrator for permission to use this collection ("read", "write")`
  ],
  [[barriers, elections], `Users can't reach barriers and elections over the raw store. Use ${typedRpcs}`],
  [
    [locks, modeLocks, latches],
    `A user changes only its own locks, and needs permission for each. Ask an administrator for it ("locks", "coordination"). For elections, and to list the locks of others, use ${typedRpcs}`
  ],
  [
    [sessions],
    `A user reaches only its own sessions, and needs permission for everything they hold ("write", "locks", "coordination"). Ask an administrator for it. For barriers, and to list the locks of others, use ${typedRpcs}`
  ]
]

/**
 * The wording for reads of very wide ranges, by the first key of the range. A backup, a restore or an export of
 * everything reads such a range, and no permission of a user covers it.
 */
const wholeRanges = new Map<Key, readonly [what: string, advice: string]>([
  ["", ["the whole store", "Only an administrator may"]],
  [SystemKeys.perCollection.schemas, ["all collections at once", "Name those that you may read"]],
  [SystemKeys.perCollection.inbox, ["the inboxes of all queues at once", "Name a queue that you may read"]]
])

const denied = (user: string, key: Key, permission = "permission"): StoreError.Denied => {
  const [, systemCellAdvice] =
    systemAdvice.find(([prefixes]) => prefixes.some((prefix) => key.startsWith(prefix))) ?? []
  const [what, advice] = wholeRanges.get(key) ?? [
    formatEntry(key),
    systemCellAdvice ?? `Ask an administrator for ${permission}`
  ]
  return new StoreError.Denied({
    message: `User ${JSON.stringify(user)} may not use ${what}. Nothing was read or written. ${advice}`,
    key
  })
}
