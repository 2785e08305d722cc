/**
 * Reads a store in memory as of an older version, and streams its changes. Both need the recent commits, which the
 * store remembers.
 */
import type { Change, ChangesRequest, CommitRecord, Gap, KeyChange, ReadReply, ReadRequest } from "../commits/Commit.ts"
import { collectionOf, isFollowed } from "../keys/Channels.ts"
import type { Machine } from "./Machine.ts"
import { MachineSnapshot } from "./MachineSnapshot.ts"
import * as Version from "../commits/Version.ts"

/**
 * The maximum number of commits that a read at an older version undoes. Beyond it, the reply is at the current version.
 */
export const maxUndoCommits = 1024

/** Reads cells and ranges at one version. Cost: O(keys + entries), plus the commits undone for an older version. */
export const read = (machine: Machine, request: ReadRequest): ReadReply => {
  const { at, keys, ranges } = request
  const { version } = machine
  if (at === undefined || at === version) {
    return { version, cells: keys.map((key) => machine.cell(key)), ranges: ranges.map((range) => machine.range(range)) }
  }
  if (!machine.remembers(at) || version - at > maxUndoCommits)
    return { ...read(machine, { keys, ranges }), changed: machine.changedKeys(at) }
  return new MachineSnapshot(machine, at).read(request)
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

/** The commits that a store remembers. */
export interface Log extends Pick<Machine, "record" | "remembers" | "version"> {
  /** The newest commit that the log will soon drop (`Progress.expiring`). */
  readonly expiring?: Version.Version | undefined
  /** Whether `record` has only the keys of a commit. */
  readonly lacksValues?: (version: Version.Version) => boolean
}

/** Returns the `Gap` that a stream reports instead of a commit whose values the log has not kept. */
export const gapFor = ({ changes, version }: CommitRecord): Gap => ({
  _tag: "Gap",
  from: version - 1,
  to: version,
  reason: "overrun",
  collections: [...new Set(changes.map(({ key }) => collectionOf(key)))]
})

/** Returns the elements of a stream from `from` to `to`, with the `Progress` that they need at their end. */
export const withProgress = (
  elements: ReadonlyArray<CommitRecord | Gap>,
  { from, values }: Pick<ChangesRequest, "from" | "values">,
  to: Version.Version,
  log: Pick<Log, "expiring">
): ReadonlyArray<Change> => {
  const expiring = values === "before" && to > from ? log.expiring : undefined
  if (expiring !== undefined) return [...elements, { _tag: "Progress", version: to, expiring }]
  const last = elements.at(-1)
  const reached = last === undefined ? from : last._tag === "Gap" ? last.to : last.version
  return reached === to ? elements : [...elements, { _tag: "Progress", version: to }]
}

/**
 * Returns the next part of a change stream, from a limited number of commits. Adds a `Progress` if the last commit
 * did not match. Returns a `Gap` if commits after `from` are no longer kept. `started` only decides the reason of that
 * gap: `overrun` for a stream that was running and has fallen behind, `trimmed` for one that is just beginning.
 */
export const feed = (machine: Log, request: ChangesRequest, from: Version.Version, started = true): Feed => {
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
  const { values } = request
  const elements: Array<CommitRecord | Gap> = []
  for (let version = from + 1; version <= resume; version++) {
    const record = select(machine.record(version), request)
    if (record === undefined) continue
    elements.push(values !== false && machine.lacksValues?.(version) === true ? gapFor(record) : record)
  }
  return { elements: withProgress(elements, { from, values }, resume, machine), resume }
}

/** Returns the part of a commit that a subscriber asked for, or `undefined` if none of its keys match. */
export const select = (record: CommitRecord, { ranges, values }: ChangesRequest): CommitRecord | undefined => {
  let { changes } = record
  if (ranges !== undefined && ranges.length > 0) {
    changes = changes.filter(({ key }) => ranges.some((range) => isFollowed(range, key)))
    if (changes.length === 0) return undefined
  }
  if (values === false) changes = changes.map(({ key }): KeyChange => ({ key }))
  if (values === "before") changes = changes.map(({ before, key }): KeyChange => ({ key, before }))
  return changes === record.changes ? record : { ...record, changes }
}
