/**
 * Decides which keys of a store a user of a server may read and write, by the names of collections. Pure.
 *
 * Locks, queues and sessions also use keys that belong to no collection. All users with any right may read and write
 * these, so they can disturb each other's locks.
 *
 * Cleanup actions are an exception. When a session ends, another process runs them, perhaps with more rights. So users
 * may store a cleanup action only if they may write all keys that it names. No action may name the cell of another
 * action: it could move a value there that the server has never checked.
 */
import type { CommitRequest, ReadRequest, Write } from "@weft/domain/core/commits/Commit"
import { rangesOfTake } from "@weft/domain/core/commits/Writes"
import { type Key, prefixEnd, successor } from "@weft/domain/core/keys/Key"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import type { Value } from "@weft/domain/core/values/Value"
import { type CleanupAction, cleanupOf, prefixes } from "@weft/domain/core/sessions/SessionCells"
import * as SystemKeys from "@weft/domain/core/SystemKeys"
import { reserved, type Rights } from "./needs.ts"

interface KeyRange {
  readonly start: Key
  readonly end: Key
}

const keysBelow = (prefix: Key): KeyRange => ({ start: prefix, end: prefixEnd(prefix) })

/** No user has a right to this range. It stands for a write whose effect the server can't tell. */
const allKeys = keysBelow("")

/** The prefix of all strings that begin with `text`. */
const beginningWith = (text: string): Key => encodePart(text).slice(0, -1)

const sharedRanges = Object.values(SystemKeys.shared).map(keysBelow)

/** What comes before the name of a collection in its keys. */
const collectionRoots = ["", ...Object.values(SystemKeys.perCollection)]

const restoreMarker = { start: SystemKeys.restoreMarker, end: successor(SystemKeys.restoreMarker) }

const reservedPrefix = beginningWith(reserved)

/** The keys that begin with `root` and `prefix`, without the reserved names. */
const allowed = (root: Key, prefix: Key): ReadonlyArray<KeyRange> => {
  const { end, start } = keysBelow(root + prefix)
  const own = keysBelow(root + reservedPrefix)
  const before = { start, end: end < own.start ? end : own.start }
  const after = { start: start > own.end ? start : own.end, end }
  return [before, after].filter((range) => range.start < range.end)
}

/** The cells of some collections and of their schemas. */
const rangesOf = (names: ReadonlyArray<string>): ReadonlyArray<KeyRange> =>
  names.flatMap((name) => {
    const prefix = name.endsWith("*") ? beginningWith(name.slice(0, -1)) : encodePart(name)
    return collectionRoots.flatMap((root) => allowed(root, prefix))
  })

const isCovered = (ranges: ReadonlyArray<KeyRange>, start: Key, end: Key): boolean =>
  ranges.some((range) => range.start <= start && end <= range.end)

export class Access {
  /** What the user may read. */
  readonly readable: ReadonlyArray<KeyRange>
  private readonly writable: ReadonlyArray<KeyRange>

  constructor({ read, write }: Rights) {
    const hasRight = read.length + write.length > 0
    this.writable = [...rangesOf(write), ...(hasRight ? sharedRanges : [])]
    this.readable = [...this.writable, ...rangesOf(read), restoreMarker]
  }

  mayRead(key: Key): boolean {
    return this.readable.some(({ end, start }) => start <= key && key < end)
  }

  /** The first key of a request that the user may not read, or `undefined`. */
  unreadableKey({ keys, ranges }: Pick<ReadRequest, "keys" | "ranges">): Key | undefined {
    return (
      keys.find((key) => !this.mayRead(key)) ??
      ranges.find(({ end, start }) => !isCovered(this.readable, start, end))?.start
    )
  }

  /** The first key that a commit needs and the user may not use, or `undefined`. */
  forbiddenKey({ ranges, reads, writes }: Pick<CommitRequest, "reads" | "ranges" | "writes">): Key | undefined {
    const unreadable = this.unreadableKey({ keys: reads.map(({ key }) => key), ranges })
    if (unreadable !== undefined) return unreadable
    for (const write of writes) {
      const key = rangesOfWrite(write).find(({ end, start }) => !isCovered(this.writable, start, end))
      if (key !== undefined) return key.start
    }
    return undefined
  }
}

/** The keys that a write changes, or makes other processes change. */
const rangesOfWrite = (write: Write): ReadonlyArray<KeyRange> => {
  switch (write._tag) {
    case "Set":
      return [keysBelow(write.key), ...changedByCleanup(write.key, write.value)]
    case "Append":
      return [keysBelow(write.prefix), ...changedByCleanup(write.prefix, write.value)]
    case "Delete":
      return [keysBelow(write.key)]
    case "Add":
    case "Count":
      // A counter is no action. It would stop the cleanup of its session.
      return [write.key.startsWith(prefixes.cleanup) ? allKeys : keysBelow(write.key)]
    case "DeleteRange":
      return [write]
    case "Take":
      // The server doesn't see the values. One that is moved among the cleanup actions would run unchecked.
      return write.to !== undefined && mayReachCleanup(write.to) ? [allKeys] : rangesOfTake(write)
    default:
      return [allKeys]
  }
}

/** The keys that will change when the cleanup action in a cell runs. */
const changedByCleanup = (key: Key, value: Value): ReadonlyArray<KeyRange> => {
  if (!key.startsWith(prefixes.cleanup)) return []
  try {
    const action = cleanupOf(value)
    return [...keysOf(action), ...keysOfOtherKinds(action)].map((named) =>
      typeof named === "string" && !mayReachCleanup(named) ? keysBelow(named) : allKeys
    )
  } catch {
    return [allKeys]
  }
}

/** Actions use some keys as prefixes. */
const mayReachCleanup = (key: Key): boolean => key.startsWith(prefixes.cleanup) || prefixes.cleanup.startsWith(key)

/** A user wrote the action, so its fields may have any type. */
const keysOf = (action: CleanupAction): ReadonlyArray<unknown> => {
  switch (action.kind) {
    case "giveBack": {
      const { dead, inFlight, backoff, ready, taken } = action
      return [inFlight, ready, dead, taken, ...(backoff === undefined ? [] : [backoff.delayed])]
    }
    case "moveBack":
      return [action.from, action.to]
    case "remove":
      return [...action.keys]
    case "unlock":
      return [action.tree]
    case "ticket":
      return [action.prefix]
    case "restore":
      return [action.inFlight, action.ready, action.dead, action.registry, ...action.index]
    case "jobs":
      return [typeof action.name === "string" ? encodePart(action.name) : undefined]
    default:
      return [undefined]
  }
}

/** A process that releases its own lock uses these fields of the stored action, whatever kind it claims to be. */
const keysOfOtherKinds = (action: CleanupAction): ReadonlyArray<unknown> => [
  ...("tree" in action ? [action.tree] : []),
  ...("prefix" in action ? [action.prefix] : [])
]
