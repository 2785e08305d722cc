/**
 * What each RPC of a server and of the dashboard requires of its caller, and which roles have that. The rows are written
 * by hand, so that they don't repeat a mistake in the server's own tables.
 */
import { Store } from "@weft/domain"
import type { Permissions } from "../../packages/server/src/auth/needs.ts"
import { sessionsTag } from "../../packages/server/src/protocol/calls/sessionHeaders.ts"
import { signaturesTag } from "../../packages/server/src/protocol/calls/signatures.ts"
import { protocolTag } from "../../packages/server/src/protocol/connection/protocols.ts"
import { liveTag } from "../../packages/server/src/protocol/live/liveFrames.ts"

/**
 * `anyLock`: the permission to lock some path. `session`: the permission to write or lock anything.
 * `nothing`: the call reaches only what its caller holds, or
 * leaves out what its caller may not see.
 */
export type Need =
  | "nothing"
  | "read"
  | "write"
  | "function"
  | "lock"
  | "anyLock"
  | "coordination"
  | "session"
  | "administrator"

/** By the part of a tag before its first dot, the operations that have each need. */
type Rows = Readonly<Record<string, Partial<Record<Need, string>>>>

/** `length` is an index of the map. */
const typed: Rows = {
  map: {
    read: `get getMany has getVersioned entries results keys first count page stream size isEmpty changes follow
      entries.length results.length keys.length first.length count.length page.length stream.length follow.length`,
    write: `set setMany getOrSet getAndSet compareAndSet replace compareAndRemove remove removeMany removeFirst
      removeFirst.length takeFirst clear clearFirst evictExpired requeue`
  },
  set: {
    read: "has values first size isEmpty changes follow",
    write: "add addMany remove removeMany removeFirst takeFirst clear clearFirst evictExpired requeue"
  },
  queue: {
    read: "offerReady offerAllReady takeBetweenReady peek values size isEmpty isFull delayed deadLetters changes",
    write: `offer offerIfRoom offerAll takeBetween pollUpTo clear clearFirst retryDeadLetters removeDeadLetters lease end
      park acknowledge requeue retryDelayed`
  },
  ref: { read: "get getVersioned changes", write: "set getAndSet compareAndSet replace reset" },
  counter: { read: "get changes", write: "add addAndGet set reset" },
  counters: { read: "get entries", write: "add addAndGet reset clear clearFirst" },
  list: {
    read: "get indexOf count values size changes",
    write: "set appendAll prependAll insert remove removeValue clear clearFirst"
  },
  jobs: {
    read: `controls groupCounts check checkpoint untilContested schedules awaitResult get list failures events
      oldestAgeMillis counts childrenOf`,
    write: `pause resume hold setLimits lease park end acknowledge complete progress postpone recheck saveCheckpoint
      cancellations schedule rest add addMany change repeat declare bulk cancel remove retry noteDeaths claimDeath`
  },
  topic: {
    read: "messages next nextId subscriptions values deadLetters",
    write: `publishAll subscribe done failed record lock seek unsubscribe unsubscribeStep trim trimFirst
      retryDeadLetters removeDeadLetters`,
    nothing: "release"
  },
  bytes: { read: "size read changes", write: "write append resize cutOff" },
  doc: { read: "get changes", write: "set getAndSet replace" },
  space: {
    read: "read notify readIfPresent readAll count interests deadLetters",
    write: `out take lease receive end acknowledge requeue collect copyCollect retryDeadLetters removeDeadLetters
      retryDelayed`
  },
  query: { function: "call compare" },
  function: { function: "call callWithKey compare" },
  workflow: { function: "start signal:go awaitResult get interrupt compare" },
  tree: { lock: "acquire upgrade", anyLock: "status", nothing: "downgrade release" },
  tools: {
    coordination: `lock take available lockMode modeStatus countDown resetLatch count awaitLatch arrive waiting lead
      leader nextTerm`,
    nothing: "release"
  },
  [sessionsTag(Store.key)]: { session: "open renew", nothing: "identity close" },
  [liveTag(Store.key)]: { nothing: "open change" },
  [signaturesTag]: { nothing: "differing" },
  [protocolTag]: { nothing: "check" }
}

/** With the option `rawStore`. Without it, all these are for administrators. End users never get them. */
const raw: Rows = {
  Store: {
    nothing: "open outcome problems",
    read: "read readInChunks changes",
    write: "commit",
    administrator: "raiseEpoch sql"
  },
  Members: { administrator: "list remove transfer snapshot" },
  Catalog: { nothing: "names" }
}

const dashboard: Rows = {
  Admin: {
    nothing: "status stats collections locks clients progress",
    read: `jobs job schedules executions execution searchEntries rows row entry subscriptions countJobs countOfKey
      countLetters countBackoffs`,
    write: `changeJobs changeJob changeQueue changeExecution resumeFailed releaseExecution releaseStalled interruptKey
      change changeLetters retryDelayed edit skipMessage`,
    administrator: "hotKeys endSession history overview"
  }
}

const byTag = (rows: Rows): ReadonlyMap<string, Need> =>
  new Map(
    Object.entries(rows).flatMap(([member, row]) =>
      Object.entries(row).flatMap(([need, names]) =>
        names.split(/\s+/).map((name) => [`${member}.${name}`, need as Need] as const)
      )
    )
  )

export const needs = { typed: byTag(typed), raw: byTag(raw), dashboard: byTag(dashboard) }

/** Returns the row of a tag. The variant that sends a list in chunks shares the row of its operation. */
export const rowOf = (tag: string): string => tag.replace("inChunks:", "")

export interface Role {
  readonly name: string
  /** Whether it connects through the login, which grants its permissions. Otherwise it has a token. */
  readonly isEndUser: boolean
  readonly permissions: Permissions
  /** The needs that these permissions meet, for the members and names that the test uses. */
  readonly meets: ReadonlyArray<Need>
}

const all = (name: string, path: string): Permissions => ({
  write: [name],
  functions: [name],
  coordination: [name],
  locks: [{ path }]
})

const [everything, elsewhere] = [all("*", "/"), all("other", "/other")]
const ofWriters = ["nothing", "read", "write", "function", "lock", "anyLock", "coordination", "session"] as const

export const roles: ReadonlyArray<Role> = [
  { name: "anonymous", isEndUser: true, permissions: {}, meets: ["nothing"] },
  {
    name: "reading end user",
    isEndUser: true,
    permissions: { read: ["*"], write: ["other"] },
    meets: ["nothing", "read", "session"]
  },
  { name: "writing end user", isEndUser: true, permissions: everything, meets: ofWriters },
  { name: "neighbour", isEndUser: false, permissions: elsewhere, meets: ["nothing", "anyLock", "session"] },
  { name: "reader", isEndUser: false, permissions: { read: ["*"] }, meets: ["nothing", "read"] },
  { name: "writer", isEndUser: false, permissions: everything, meets: ofWriters },
  { name: "administrator", isEndUser: false, permissions: {}, meets: [...ofWriters, "administrator"] }
]
