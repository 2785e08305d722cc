/**
 * Restricts a store to what one user may read and write. A server wraps the raw store in this for each user.
 * `Access.ts` decides on single keys. This file keeps those decisions right while the user's rights change.
 *
 * - **A commit** also checks that the user's rights are unchanged since the server looked. So a right that was taken
 *   away ends with the next commit, whatever runs at the same time.
 * - **A read** is answered only if the user had the right at the version that it shows.
 * - **A turn** is only for a user who may write all its keys.
 * - **The keys of recent commits** are only those that the user may read, and none if the rights have changed. The client
 *   then drops its read cache.
 * - **A stream of changes** has only what the user may read. It begins anew when the rights change.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import type { Backend } from "@weft/domain/Backend"
import type { Change, ChangesRequest, CommitRequest, RecentKeys, Reply } from "@weft/domain/core/commits/Commit"
import { type Channel, prefixOf } from "@weft/domain/core/keys/Channels"
import { type Key, prefixEnd } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { format, formatEntry } from "@weft/domain/core/keys/KeyDecode"
import type { Version } from "@weft/domain/core/commits/Version"
import * as SystemKeys from "@weft/domain/core/SystemKeys"
import { outsideTransactions } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import * as StoreError from "@weft/domain/StoreError"
import { Access } from "./Access.ts"
import { partsWithin } from "./keyRanges.ts"
import { noRights } from "./needs.ts"
import { checkOwnCells, sessionsOf, type Stored, tooManySessions, type Verdict } from "./ownCells.ts"
import { rights } from "./Rights.ts"
import { recentKeysOf, type ServedStore } from "./ServedStore.ts"

/** The rights of a user at a version. 0: they have never been set. */
interface KnownRights {
  readonly version: Version
  readonly access: Access
  /** The rights are known to be the same up to this version of the store. */
  sameUpTo: Version
}

const unknownRights = (user: string): KnownRights => ({ version: -1, access: new Access(user, noRights), sameUpTo: -1 })

/** Returns the store as `user` may use it. `store` is the same one, and contains the collection of rights. */
export const withRights = (backend: Backend["Service"], store: Store.Shape, user: string): ServedStore => {
  /** The key of the user's rights in the store. */
  const rightsKey = encode([rights.name, true, user])
  let known = unknownRights(user)

  // Reads the present rights. The web page calls this store from within transactions, which this read must not join.
  const latest = Effect.map(rights.getVersioned(user), (found) => {
    const version = Option.isSome(found) ? found.value.version : 0
    if (version !== known.version) {
      known = {
        version,
        access: new Access(user, Option.isSome(found) ? found.value.value : noRights),
        sameUpTo: version
      }
    }
    return known
  }).pipe(Effect.provideService(Store, store), outsideTransactions)

  const read: Backend["Service"]["read"] = (request) =>
    Effect.gen(function* () {
      // Check before the read, too, so that the store does no work for a read that is denied anyway.
      const deniedKey =
        known.access.unreadableKey(request) === undefined ? undefined : (yield* latest).access.unreadableKey(request)
      if (deniedKey !== undefined) return yield* Effect.fail(StoreError.make(denied(user, deniedKey)))
      // A turn makes other writers wait, so check it against the present rights. A user without the right gets no turn,
      // but still gets its read.
      const turn = request.turn && ((yield* latest).access.mayTakeTurn(request.turn) ? request.turn : undefined)
      const reply = yield* backend.read({ ...request, turn, keys: [...request.keys, rightsKey] })
      const cells = reply.cells.slice(0, -1)
      // The read has fetched the rights, too. If it was at an older version, they may be outdated, so read them again.
      const isSame = request.at === undefined && (reply.cells.at(-1)?.version ?? 0) === known.version
      const { access } = isSame ? known : yield* latest
      if ((reply.cells.at(-1)?.version ?? 0) === known.version) known.sameUpTo = Math.max(known.sameUpTo, reply.version)
      const key = access.unreadableKey(request)
      if (key !== undefined) return yield* Effect.fail(StoreError.make(denied(user, key)))
      // Keys that have changed since the version that the client knows. Leave out those that the user may not read.
      if (typeof reply.changed !== "object") return { ...reply, cells }
      const changed = reply.changed.filter((each) => access.mayRead(each))
      return { ...reply, cells, changed }
    })

  const commit: Backend["Service"]["commit"] = (requests) =>
    Effect.gen(function* () {
      const isAllowed =
        known.version >= 0 && requests.every((request) => known.access.forbiddenKey(request) === undefined)
      const { access, version } = isAllowed ? known : yield* latest
      const verdicts = yield* verdictsOn(backend, user, requests, isAllowed ? undefined : access)
      const checked = verdicts.map((verdict, i) => {
        if (verdict._tag !== "Allowed") return withoutEffect(requests[i]!)
        const { request } = verdict
        return request.seal ? request : { ...request, reads: [...request.reads, { key: rightsKey, version }] }
      })
      const replies = yield* backend.commit(checked)
      return replies.map((reply, i) => answer(requests[i]!, reply, verdicts[i]!))
    })

  /**
   * Returns the reply that the user gets for a commit. A conflict on the rights shows that `known` is outdated. Its key
   * is left out, because the user has not read it.
   */
  const answer = ({ id }: CommitRequest, reply: Reply, verdict: Verdict): Reply => {
    if (verdict._tag !== "Allowed") {
      // Without a conflict, this may be a copy of a commit that took effect when the user still had the right.
      if (reply._tag !== "Conflict" && id !== undefined) return reply
      if (verdict._tag === "TooManySessions") return beyondLimit(tooManySessions(user))
      const { key } = verdict
      return { _tag: "Refused", reason: "Denied", key, message: deniedWrite(user, key, known.access.mayRead(key)) }
    }
    if (reply._tag !== "Conflict") return reply
    const keys = reply.keys.filter(({ key }) => key !== rightsKey)
    if (keys.length < reply.keys.length) known = unknownRights(user)
    return { ...reply, keys }
  }

  return {
    capabilities: { ...backend.capabilities, user },
    read,
    commit,
    changes: readableChanges(backend, user, rightsKey, latest),
    recentKeys: (from, to, channels) => readableKeys(backend, rightsKey, known, from, to, channels),
    outcome: (id) => backend.outcome(id)
  }
}

/** Decides on each commit of a batch. `access` is `undefined` if it allows them all. Reads at most once. */
const verdictsOn = (
  backend: Backend["Service"],
  user: string,
  requests: ReadonlyArray<CommitRequest>,
  access: Access | undefined
): Effect.Effect<ReadonlyArray<Verdict>, StoreError.StoreError> => {
  const forbidden = requests.map((request) => access?.forbiddenKey(request))
  const checks = requests.map((request, i) => (forbidden[i] === undefined ? checkOwnCells(user, request) : undefined))
  const keys = [...new Set(checks.flatMap((check) => check?.records ?? []))]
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
    decide({ records: new Map(keys.map((key, i) => [key, cells[i]])), sessions: sessions.length, version })
  )
}

const nothingStored: Stored = { records: new Map(), sessions: 0, version: 0 }

const beyondLimit = ({ limit, max, message }: StoreError.Overloaded): Reply => ({
  _tag: "Refused",
  reason: "Overloaded",
  message,
  exceeded: { limit, max, actual: max + 1 }
})

/** Returns the keys of recent commits that the user may read. Returns no commit if the rights may have changed. */
const readableKeys = (
  backend: Backend["Service"],
  rightsKey: Key,
  known: KnownRights,
  from: Version,
  to: Version,
  channels: ReadonlyArray<Channel> | undefined
): RecentKeys => {
  const { access, sameUpTo, version } = known
  if (version < 0 || version > from) return []
  // The client names `from`, so the rights may have changed before it.
  const first = Math.min(from, sameUpTo)
  const commits = recentKeysOf(backend)(first, to, channels && [...channels, prefixOf(rightsKey)])
  if (commits.length === 0 || commits.some((keys) => keys.includes(rightsKey))) return []
  known.sameUpTo = Math.max(sameUpTo, to)
  return commits.slice(from - first).map((keys) => keys.filter((key) => access.mayRead(key)))
}

/** Returns `changes` for the user. Each stream also follows the user's rights, and begins anew when they change. */
const readableChanges = (
  backend: Backend["Service"],
  user: string,
  rightsKey: Key,
  latest: Effect.Effect<KnownRights, StoreError.StoreError>
): Backend["Service"]["changes"] => {
  /** `changedAt`: the version of a commit of the rights that this stream has met. Removed rights have no version. */
  const changes = (request: ChangesRequest, changedAt: Version = 0): Stream.Stream<Change, StoreError.StoreError> =>
    Stream.unwrap(
      Effect.map(latest, ({ access, version: stored }) => {
        const version = Math.max(stored, changedAt)
        const asked = request.ranges ?? []
        const key = request.onlyReadable === true ? undefined : access.unreadableKey({ keys: [], ranges: asked })
        if (key !== undefined) return Stream.fail(StoreError.make(denied(user, key)))
        let from = request.from
        const ranges = [
          ...(asked.length > 0 ? asked.flatMap((range) => partsWithin(access.readable, range)) : access.readable),
          { start: rightsKey, end: prefixEnd(rightsKey) }
        ]
        let met = changedAt
        const isUpToDate = (change: Change): boolean => {
          const isOfRights = change._tag === "Commit" && change.changes.some(({ key }) => key === rightsKey)
          if (isOfRights) met = change.version
          return !isOfRights || change.version <= version
        }
        // Earlier rights may have hidden changes since `from`. A client that keeps a snapshot or follows the queue of a
        // lock by this stream would conclude that nothing has changed. So the stream begins with a gap.
        const isIncomplete =
          request.onlyReadable === true && ((request.values !== false && stored === 0) || version > from)
        const gaps: ReadonlyArray<Change> = isIncomplete ? [{ _tag: "Gap", from, to: from, reason: "epoch" }] : []
        return backend.changes({ ...request, ranges }).pipe(
          Stream.takeWhile(isUpToDate),
          // The rights may have changed in a gap.
          Stream.takeUntil((change) => change._tag === "Gap"),
          Stream.tap((change) => Effect.sync(() => void (from = change._tag === "Gap" ? change.to : change.version))),
          Stream.map((change) => withoutKey(change, rightsKey)),
          Stream.prepend(gaps),
          Stream.concat(Stream.suspend(() => changes({ ...request, from }, met)))
        )
      })
    )

  return (request) => changes(request)
}

/**
 * Takes the place of a refused request. With `seal`, the store commits nothing under its id, now or later. Requests that
 * depend on it have no effect either. If it is a copy of one that took effect, the store says so.
 */
const withoutEffect = (request: CommitRequest): CommitRequest => ({
  ...request,
  reads: [],
  ranges: [],
  writes: [],
  ...(request.id !== undefined && { seal: true as const })
})

const withoutKey = (change: Change, cell: Key): Change => {
  // The rights may have changed in this gap, so nothing tells what the user has missed.
  if (change._tag === "Gap" && change.collections?.some((prefix) => cell.startsWith(prefix)) === true)
    return { ...change, collections: undefined }
  if (change._tag !== "Commit") return change
  const changes = change.changes.filter(({ key }) => key !== cell)
  return changes.length > 0 ? { ...change, changes } : { _tag: "Progress", version: change.version }
}

/** Reading an index that is not built, or far behind, writes to it. So a user who may only read must hear why that fails. */
const deniedWrite = (user: string, key: Key, isReadable: boolean): string => {
  const [, map] =
    /^\((".*"), null, (?:\d+n|"(?:indexes|todo|stale|build|flaw|totalShare|totalCount|totalSum)")/.exec(format(key)) ??
    []
  return map === undefined || !isReadable
    ? denied(user, key, isReadable ? "the right to write" : undefined).message
    : `An index of ${map} is not up to date, and user ${JSON.stringify(user)} may not change it. Nothing was read or written. Let a process that declares this index, and may write to ${map}, read it once`
}

const { barriers, elections, latches, locks, modeLocks, sessions } = SystemKeys.shared
const typedRpcs = "the typed RPCs of the server (Collections.remote)"

/** What a user can do about a cell of Weft's own. */
const systemAdvice: ReadonlyArray<readonly [prefixes: ReadonlyArray<Key>, advice: string]> = [
  [Object.values(SystemKeys.perCollection), `Ask an administrator for the right to this collection ("read", "write")`],
  [[barriers, elections], `Users can't reach barriers and elections over the raw store. Use ${typedRpcs}`],
  [
    [locks, modeLocks, latches],
    `A user changes only its own locks, and needs a right for each. Ask an administrator for it ("locks", "coordination"). For elections, and to list the locks of others, use ${typedRpcs}`
  ],
  [
    [sessions],
    `A user reaches only its own sessions, and needs a right for all that they hold ("write", "locks", "coordination"). Ask an administrator for it. For barriers, and to list the locks of others, use ${typedRpcs}`
  ]
]

/** The first keys of ranges that no right covers: those of a backup or a restore, and of an export of everything. */
const wholeRanges = new Map<Key, readonly [what: string, advice: string]>([
  ["", ["the whole store", "Only an administrator may"]],
  [SystemKeys.perCollection.schemas, ["all collections at once", "Name those that you may read"]],
  [SystemKeys.perCollection.inbox, ["the inboxes of all queues at once", "Name a queue that you may read"]]
])

const denied = (user: string, key: Key, right = "the right"): StoreError.Denied => {
  const [, ofSystem] = systemAdvice.find(([prefixes]) => prefixes.some((prefix) => key.startsWith(prefix))) ?? []
  const [what, advice] = wholeRanges.get(key) ?? [formatEntry(key), ofSystem ?? `Ask an administrator for ${right}`]
  return new StoreError.Denied({
    message: `User ${JSON.stringify(user)} may not use ${what}. Nothing was read or written. ${advice}`,
    key
  })
}
