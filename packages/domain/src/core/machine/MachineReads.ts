/**
 * Reads a store in memory as of an older version, and streams its changes. Both need the recent commits, which the
 * store remembers.
 */
import type {
  Cell,
  Change,
  ChangesRequest,
  CommitRecord,
  Entry,
  KeyChange,
  Range,
  ReadReply,
  ReadRequest
} from "../commits/Commit.ts"
import { isFollowed } from "../keys/Channels.ts"
import type { Key } from "../keys/Key.ts"
import type { Machine } from "./Machine.ts"
import * as Version from "../commits/Version.ts"

/** Most commits that a read at an older version undoes. Beyond it, the reply is at the current version. */
export const maxUndoCommits = 1024

/** Reads cells and ranges at one version. Cost: O(keys + entries), plus the commits undone for an older version. */
export const read = (machine: Machine, request: ReadRequest): ReadReply => {
  const { at, keys, ranges } = request
  const { version } = machine
  if (at === undefined || at === version) {
    return { version, cells: keys.map((key) => machine.cell(key)), ranges: ranges.map((range) => machine.range(range)) }
  }
  if (machine.holds(at)) {
    return {
      version: at,
      cells: keys.map((key) => machine.cellAt(key, at)),
      ranges: ranges.map((range) => machine.rangeAt(range, at))
    }
  }
  if (machine.remembers(at) && version - at <= maxUndoCommits) {
    const older = cellsAsOf(machine, at)
    return {
      version: at,
      cells: keys.map((key) => (older.has(key) ? older.get(key) : machine.cell(key))),
      ranges: ranges.map((range) => rangeAsOf(machine, older, range))
    }
  }
  return { ...read(machine, { keys, ranges }), changed: machine.changedKeys(at) }
}

/** Returns the cells as of `at`, for the keys changed since. */
const cellsAsOf = (machine: Machine, at: Version.Version): ReadonlyMap<Key, Cell | undefined> => {
  const older = new Map<Key, Cell | undefined>()
  for (let version = machine.version; version > at; version--) {
    for (const { before, key } of machine.changesOf(version)) older.set(key, before)
  }
  return older
}

const rangeAsOf = (machine: Machine, older: ReadonlyMap<Key, Cell | undefined>, range: Range): ReadonlyArray<Entry> => {
  const { end, limit, reverse, start } = range
  const max = limit ?? Infinity
  const merged: Array<Entry> = []
  // Each changed key hides at most one present entry.
  for (const entry of machine.range({ ...range, limit: max + older.size }))
    if (!older.has(entry.key)) merged.push(entry)
  for (const [key, cell] of older) if (cell !== undefined && start <= key && key < end) merged.push({ key, cell })
  merged.sort((a, b) => (a.key < b.key === (reverse !== true) ? -1 : 1))
  return merged.length > max ? merged.slice(0, max) : merged
}

/** Commits examined in one step of a change stream. */
export const maxFeedCommits = 256

/**
 * Commits examined in one step of a stream that waits for a certain version, such as the stream of a backup. Over a
 * network each step takes a round trip, in which a writer can commit a whole batch. With shorter steps the stream would
 * never catch up.
 */
const maxCatchUpCommits = 16_384

/** Elements of a change stream, and the version to resume from. No elements if there is nothing new. */
export interface Feed {
  readonly elements: ReadonlyArray<Change>
  readonly resume: Version.Version
}

/**
 * Returns the next part of a change stream, from a limited number of commits. Adds a `Progress` if the last commit
 * did not match. Returns a `Gap` if commits after `from` are no longer kept. `started`: whether the stream has already
 * reached the kept commits.
 */
export const feed = (
  machine: Pick<Machine, "record" | "remembers" | "version">,
  request: ChangesRequest,
  from: Version.Version,
  started = true
): Feed => {
  const to = machine.version
  if (from === to) return { elements: [], resume: from }
  if (!machine.remembers(from)) {
    const isOtherEpoch = from > to || Version.epochOf(from) !== Version.epochOf(to)
    return {
      elements: [{ _tag: "Gap", from, to, reason: isOtherEpoch ? "epoch" : started ? "overrun" : "trimmed" }],
      resume: to
    }
  }
  const resume = Math.min(to, from + (request.progress === true ? maxCatchUpCommits : maxFeedCommits))
  const elements: Array<Change> = []
  let matched = from
  for (let version = from + 1; version <= resume; version++) {
    const record = select(machine.record(version), request)
    if (record === undefined) continue
    elements.push(record)
    matched = version
  }
  if (matched !== resume) elements.push({ _tag: "Progress", version: resume })
  return { elements, resume }
}

/** Returns the part of a commit that a subscriber asked for, or `undefined` if none of its keys match. */
export const select = (record: CommitRecord, { ranges, values }: ChangesRequest): CommitRecord | undefined => {
  let { changes } = record
  if (ranges !== undefined && ranges.length > 0) {
    changes = changes.filter(({ key }) => ranges.some((range) => isFollowed(range, key)))
    if (changes.length === 0) return undefined
  }
  if (!values) changes = changes.map(({ key }): KeyChange => ({ key }))
  return changes === record.changes ? record : { ...record, changes }
}
