/**
 * Decides which cells of the raw store a user of a server may read and write. Pure.
 *
 * | cells | reads | writes |
 * |---|---|---|
 * | collections and their schemas | by permission | anything, by permission |
 * | priority cells, quotas of waiters | its own | its own, if it may write or lock anything |
 * | reports | none | appends its own, if it may write or lock anything, about its own collections |
 * | reminders | none | sets those of the collections that it may write |
 * | the number of dropped names | only as the result of its own addition | adds 1, if it may write any collection |
 * | sessions | its own | its own, if they are well-formed (`ownCells.ts`) |
 * | cleanup actions | its own | its own, if it may make the action's changes itself |
 * | tickets of locks and semaphores | those that can block it | its own, where it may lock (`ownCells.ts`) |
 * | latches | by permission | counts down and resets, by permission |
 * | pauses of jobs from other partitions | all | deletes them, if it may write or lock anything |
 * | barriers, elections | none | none: their parties write each other's cells |
 *
 * When a session ends, another process may run its cleanup actions, with that process's permissions. So a user's
 * cleanup action must not change a cell that others trust, such as another cleanup action. Otherwise it could move a
 * value there that the server has never checked.
 */
import type { CommitRequest, ReadRequest, TurnRequest, Write } from "@weft/domain/core/commits/Commit"
import { priorityPrefixOf } from "@weft/domain/core/commits/Footprint"
import { rangesOfTake } from "@weft/domain/core/commits/Writes"
import { type Key, type KeySpan, keysWithin, onlyKey, type Part } from "@weft/domain/core/keys/Key"
import { encode, stampBytes, stampLength } from "@weft/domain/core/keys/KeyCodec"
import { decode } from "@weft/domain/core/keys/KeyDecode"
import { modesActionPrefix } from "@weft/domain/core/locks/CoordinationCells"
import * as LockCells from "@weft/domain/core/locks/LockCells"
import { originKey } from "@weft/domain/core/locks/TokenRules"
import * as Stats from "@weft/domain/core/reports/Stats"
import { newReportsOf } from "@weft/domain/core/reports/ReportCells"
import * as Cells from "@weft/domain/core/sessions/SessionCells"
import * as SystemKeys from "@weft/domain/core/SystemKeys"
import type { Value } from "@weft/domain/core/values/Value"
import { checkAction } from "@weft/domain/internal"
import { collectionRanges, isCovered, latchRanges, ticketRanges } from "./keyRanges.ts"
import { mayHaveSessions, type Permissions } from "./needs.ts"
import * as StoreIdentity from "@weft/domain/core/StoreIdentity"

const { cleanup, exists, heartbeat } = Cells.prefixes
const { locks, modeLocks, reminders, waiterQuotas } = SystemKeys.shared

const maxReminderBytes = 16

/** Returns the parts of a key, or `undefined` unless it is exactly how Weft would encode them. */
const partsOf = (key: Key): ReadonlyArray<Part> | undefined => {
  try {
    const parts = decode(key)
    return encode(parts) === key ? parts : undefined
  } catch {
    return undefined
  }
}

/** Whether a key consists of the `null` that begins Weft's own keys, followed by exactly `count` strings. */
const hasStringParts = (key: Key, count: number): boolean => {
  const parts = partsOf(key)?.slice(1)
  return parts?.length === count && parts.every((part) => typeof part === "string")
}

/**
 * Returns the session id that follows `prefix` in a key. Returns `undefined` if the key has another prefix, or if the
 * id is not 1 to 1,000 printable ASCII characters.
 */
const sessionOf = (key: Key, prefix: Key): string | undefined => {
  const sid = key.startsWith(prefix) ? Cells.trySidOf(key, prefix) : undefined
  return sid !== undefined && /^[ -~]{1,1000}$/.test(sid) ? sid : undefined
}

/** Whether a cell is a ticket: the position of a request in the queue of a lock or a semaphore. */
export const isTicket = (key: Key): boolean => key.startsWith(locks) || key.startsWith(modeLocks)

/**
 * If `key` belongs to the cleanup action of a request for a lock or a semaphore, returns its session, its prefix, and
 * the kind that the action must have.
 */
export const lockActionAt = (key: Key) => {
  const sid = sessionOf(key, cleanup)
  if (sid === undefined) return undefined
  const candidates = [
    { sid, prefix: LockCells.actionPrefix(sid), kind: "unlock" },
    { sid, prefix: modesActionPrefix(sid), kind: "ticket" }
  ] as const
  return candidates.find(({ prefix }) => key.startsWith(prefix))
}

export class Access {
  /** What the user may read. */
  readonly readable: ReadonlyArray<KeySpan>
  /** Cells that nobody else trusts, so the user may write anything to them. */
  private readonly writable: ReadonlyArray<KeySpan>
  private readonly sessions: ReadonlyArray<KeySpan>
  private readonly tickets: ReadonlyArray<KeySpan>
  private readonly latches: ReadonlyArray<KeySpan>
  private readonly mayOpenSessions: boolean
  private readonly mayDrop: boolean
  private readonly reports: Key

  constructor(user: string, permissions: Permissions) {
    const collections = collectionRanges(permissions.write ?? [])
    const tickets = ticketRanges(permissions)
    const own = [keysWithin(priorityPrefixOf(user)), Cells.rangeOf(waiterQuotas, user)]
    this.mayOpenSessions = mayHaveSessions(permissions)
    this.mayDrop = collections.length > 0
    this.reports = newReportsOf(user)
    this.writable = [...collections, ...(this.mayOpenSessions ? own : [])]
    this.sessions = [exists, heartbeat, cleanup].map((prefix) => Cells.rangeOf(prefix, user))
    this.tickets = tickets.writable
    this.latches = latchRanges(permissions)
    this.readable = [
      ...collections,
      ...collectionRanges(permissions.read ?? []),
      ...own,
      ...this.sessions,
      ...tickets.readable,
      ...this.latches,
      onlyKey(SystemKeys.restoreMarker),
      onlyKey(SystemKeys.partitionMarker),
      onlyKey(SystemKeys.tenantMarker),
      onlyKey(SystemKeys.idempotencyPrefix),
      keysWithin(SystemKeys.arrivalPauses),
      onlyKey(StoreIdentity.originKey),
      onlyKey(StoreIdentity.predecessorsKey),
      onlyKey(originKey)
    ]
  }

  mayRead(key: Key): boolean {
    return this.readable.some(({ end, start }) => start <= key && key < end)
  }

  /**
   * Whether the user may ask for a turn on these keys. It must have the permission to write them. Weft's own cells are
   * excluded, so that no turn can delay a heartbeat or a lock.
   */
  mayTakeTurn({ keys }: TurnRequest): boolean {
    return keys.every((key) => !SystemKeys.isSystemKey(key) && isCovered(this.writable, onlyKey(key)))
  }

  /** The first key of a request that the user may not read, or `undefined`. */
  unreadableKey({ keys, ranges }: Pick<ReadRequest, "keys" | "ranges">): Key | undefined {
    return keys.find((key) => !this.mayRead(key)) ?? ranges.find((range) => !isCovered(this.readable, range))?.start
  }

  /**
   * Returns the first key that a commit reads or writes without the permission, or `undefined`. It checks each write on
   * its own. `ownCells.ts` must also check that the writes are consistent.
   */
  forbiddenKey({ ranges, reads, writes }: Pick<CommitRequest, "reads" | "ranges" | "writes">): Key | undefined {
    const unreadable = this.unreadableKey({ keys: reads.map(({ key }) => key), ranges })
    if (unreadable !== undefined) return unreadable
    for (const write of writes) {
      const outsideWritable = rangesOfWrite(write).find((range) => !isCovered(this.writable, range))
      if (outsideWritable !== undefined && !this.mayWriteSystemCell(write)) return outsideWritable.start
    }
    return undefined
  }

  /** Whether a write outside of `writable` is one of those that the table at the top allows. */
  private mayWriteSystemCell(write: Write): boolean {
    switch (write._tag) {
      case "Set":
        return this.maySet(write.key, write.value)
      case "Append":
        if (write.prefix === this.reports) return write.suffix === "" && this.mayReport(write.value)
        // The stamp of an append is not known yet, so check the key with a placeholder. That is only valid if the stamp
        // is a whole part at the end of the key, where it can't change what kind of cell this is.
        return (
          write.suffix === "" &&
          partsOf(write.prefix) !== undefined &&
          this.maySet(write.prefix + stampBytes(0, 0), write.value)
        )
      case "Add":
        // A larger step could make the counter overflow, and each drop would then be refused.
        if (write.key === SystemKeys.droppedNames) return this.mayDrop && write.delta === 1
        return isCovered(this.latches, onlyKey(write.key)) && hasStringParts(write.key, 2)
      case "Delete":
        // A backup pauses the arrival of jobs from other partitions. The process that relays such jobs deletes the
        // pause once it has expired. Deleting it earlier only makes the backup fail.
        if (write.key.startsWith(SystemKeys.arrivalPauses)) return this.mayOpenSessions
        // A user may release what it holds, even without the permission to take it again.
        return isTicket(write.key) || isCovered([...this.sessions, ...this.latches], onlyKey(write.key))
      default:
        return false
    }
  }

  /**
   * Whether the user may append this report of its statistics. Operators see which user has reported a transaction, but
   * not who has reported on a queue or a key. So a user may report only on the queues and keys that it may use itself.
   */
  private mayReport(value: Value): boolean {
    const report = this.mayOpenSessions && value.size <= Stats.maxBytes ? Stats.fromValue(value) : undefined
    const isOwnQueue = (name: string) => name.isWellFormed() && isCovered(this.writable, keysWithin(encode([name])))
    const isOwn = ({ kind, lost, name }: Stats.Stats) =>
      lost.every(([key]) => this.mayRead(key)) &&
      kind !== "refusal" &&
      (!Stats.isOfCollection(kind) || name === Stats.otherNames || isOwnQueue(name))
    return report?.stats.every(isOwn) === true
  }

  /**
   * Whether the user may set this reminder. The server reads many reminders together, so each must be small. It sweeps
   * the named collection with its own permissions, so the user must have the permission to write that collection.
   */
  private mayRemind(key: Key, value: Value): boolean {
    const [, , millis, name, ...rest] = partsOf(key) ?? []
    const isWellFormed = typeof millis === "number" && typeof name === "string" && rest.length === 0
    return isWellFormed && value.size <= maxReminderBytes && isCovered(this.writable, keysWithin(encode([name])))
  }

  private maySet(key: Key, value: Value): boolean {
    if (key.startsWith(reminders)) return this.mayRemind(key, value)
    if (isTicket(key)) return isCovered(this.tickets, onlyKey(key))
    if (!this.mayOpenSessions || !isCovered(this.sessions, onlyKey(key))) return false
    if (key.startsWith(cleanup)) return this.mayStoreCleanup(key, value)
    const sid = sessionOf(key, exists) ?? sessionOf(key, heartbeat)
    if (sid === undefined) return false
    if (key === Cells.existsKey(sid)) return Cells.existsOf(value) !== undefined
    return key === Cells.heartbeatKey(sid) && Cells.decodeHeartbeat(value) !== undefined
  }

  /**
   * Whether the user may store this cleanup action, which another process may run later. It may if the action is
   * well-formed, and changes only cells that the user could change itself.
   */
  mayStoreCleanup(key: Key, value: Value): boolean {
    const checked = checkAction(value)
    if (checked === undefined || sessionOf(key, cleanup) === undefined) return false
    const { action, prefixes } = checked
    const expected = lockActionAt(key)
    const arePrefixesWithin = (ranges: ReadonlyArray<KeySpan>) =>
      prefixes.every((each) => isCovered(ranges, keysWithin(each)))
    if (expected === undefined) return action.kind !== "unlock" && arePrefixesWithin(this.writable)
    if (action.kind !== expected.kind || key.length !== expected.prefix.length + stampLength) return false
    if (action.kind === "ticket")
      return action.prefix.startsWith(modeLocks) && hasStringParts(action.prefix, 3) && arePrefixesWithin(this.tickets)
    return (
      action.tree.startsWith(locks) &&
      hasStringParts(action.tree, 2) &&
      action.nodes.length > 0 &&
      action.nodes.every(({ node }) => partsOf(node) !== undefined) &&
      arePrefixesWithin(this.tickets)
    )
  }
}

/** The keys that a write changes. All keys, if the server does not know its kind. */
const rangesOfWrite = (write: Write): ReadonlyArray<KeySpan> => {
  switch (write._tag) {
    case "Set":
    case "Delete":
    case "Add":
    case "Count":
      return [keysWithin(write.key)]
    case "Append":
      return [keysWithin(write.prefix)]
    case "DeleteRange":
      return [write]
    case "Take":
      return rangesOfTake(write)
    default:
      return [keysWithin("")]
  }
}
