/**
 * Builds the state of a Raft node from the contents of its disk, when the node starts.
 *
 * Entries that the disk has lost become *holes*: placeholders in the log, which `replication/Repair.ts` fills from
 * other nodes. The constructor of `Raft` calls `restore`.
 */
import {
  Configurations,
  decodeConfiguration,
  emptyConfiguration,
  encodeConfiguration,
  membersOf,
  normalConfiguration
} from "./membership/Configurations.ts"
import { appendToLog } from "./replication/Persistence.ts"
import { invariant } from "./invariant.ts"
import { corruptedEntry, entryBytes, Log, makeEntry, TERM_UNKNOWN } from "./replication/Log.ts"
import { resetElectionTimer } from "./election/Role.ts"
import { State } from "./State.ts"
import { RECOVER_UNKNOWN, type NodeId, type RaftOptions, type Restored } from "./Types.ts"

/**
 * True if the disk was never used. A node that has begun to join has only `recoverTo` on its disk. It does not count as
 * empty, because it must not start a new cluster, even with a bootstrap configuration.
 */
const isEmpty = (restored: Restored): boolean =>
  restored.hardState.term === 0 &&
  restored.hardState.recoverTo === 0 &&
  restored.snapshot === undefined &&
  restored.entries.length === 0 &&
  restored.corrupted.length === 0

export const restore = (options: RaftOptions, restored: Restored): State => {
  const s = new State(options)
  const { electionTicks, heartbeatTicks } = s.limits
  invariant(
    electionTicks > heartbeatTicks,
    "electionTicks exceeds heartbeatTicks",
    () => `${electionTicks} <= ${heartbeatTicks}`
  )
  resetElectionTimer(s)
  // A restarted node does not know when it last heard from a leader, so it assumes "just now". This respects the
  // leader's lease, and a node with a lost or old disk hears from the leader before it votes.
  s.contactAt = s.now
  if (isEmpty(restored)) startEmpty(s, options)
  else startFromDisk(s, restored)
  if (options.dropsOldEntries === true) dropOldEntries(s)
  s.cluster = s.configurations.inForce.configuration.cluster ?? options.cluster
  return s
}

/** Returns the members that a node would start with, by its disk alone. None if the disk has no configuration. */
export const storedMembers = (id: NodeId, restored: Restored): ReadonlyArray<NodeId> =>
  membersOf(restore({ id, seed: 0 }, restored).configurations.inForce.configuration)

/** Starts from an empty disk: writes the first entry of a new cluster, or waits for a leader. */
const startEmpty = (s: State, options: RaftOptions): void => {
  if (options.bootstrap === undefined) {
    s.recoverTo = RECOVER_UNKNOWN
    s.isHardStateDirty = true
    return
  }
  const configuration = normalConfiguration({ ...options.bootstrap, cluster: options.cluster })
  s.term = 1
  s.isHardStateDirty = true
  appendToLog(s, makeEntry(1, 1, "configuration", encodeConfiguration(configuration)))
  s.configurations.append(1, configuration)
  s.commit = 1
}

const startFromDisk = (s: State, restored: Restored): void => {
  const { hardState, snapshot } = restored
  s.term = hardState.term
  s.restoredTerm = hardState.term
  s.vote = hardState.vote
  s.recoverTo = hardState.recoverTo
  if (snapshot !== undefined) {
    s.snapshot = snapshot
    s.configurations = new Configurations({ index: snapshot.configurationIndex, configuration: snapshot.configuration })
  } else s.configurations = new Configurations({ index: 0, configuration: emptyConfiguration })
  fillLog(s, restored)
  const snapshotIndex = snapshot?.index ?? 0
  s.needsSnapshot = restored.snapshotCorrupted
  s.applied = restored.snapshotCorrupted ? 0 : snapshotIndex
  s.commit = Math.max(snapshotIndex, Math.min(hardState.commit, s.log.lastIndex))
  s.commitStored = s.commit
  s.durable = (s.holes[0]?.firstLost ?? s.log.lastIndex + 1) - 1
  s.submittedIndex = s.log.lastIndex
  for (const { from, to } of restored.corrupted) s.events.push({ _tag: "CorruptionFound", from, to })
  s.isRepairing = s.holes.length > 0
}

/**
 * Drops the entries that the snapshot covers. If the snapshot is corrupted, they stay: they may be the only data left.
 */
const dropOldEntries = (s: State): void => {
  const index = s.snapshot?.index ?? 0
  if (s.needsSnapshot || s.log.compactedTo >= index) return
  s.log.compactTo(index)
  s.keptBytes = 0
  s.compactPending = index
}

/** Rebuilds the log, with placeholders for corrupted entries, in order of index. */
const fillLog = (s: State, restored: Restored): void => {
  const { corrupted, entries, snapshot, tail } = restored
  const snapshotIndex = snapshot?.index ?? 0
  const holes = corrupted
    .map(({ from, to }) => ({ from: Math.max(from, snapshotIndex + 1), to }))
    .filter(({ from, to }) => from <= to)
    .sort((a, b) => a.from - b.from)
  // Entries below the snapshot are useful only if they reach up to it without a gap.
  let start = snapshotIndex
  for (let at = entries.findLastIndex(({ index }) => index <= snapshotIndex); entries[at]?.index === start; at--)
    start--
  // If the disk still has entries up to `start`, readable or corrupted, the next write deletes them. They are not used.
  if (start > 0 && ((entries[0]?.index ?? Infinity) <= start || corrupted.some(({ from }) => from <= start))) {
    s.compactPending = start
  }
  s.log = new Log(start, start === snapshotIndex ? (snapshot?.term ?? 0) : TERM_UNKNOWN)
  for (const entry of entries) {
    if (entry.index <= start) continue
    addHoles(s, holes, entry.index - 1)
    s.log.append(entry)
    if (entry.index <= snapshotIndex) s.keptBytes += entryBytes(entry)
    else if (entry.kind === "configuration") s.configurations.append(entry.index, decodeConfiguration(entry.data))
  }
  addHoles(s, holes, tail?.index ?? Infinity)
  if (s.holes.length > 0 && tail !== undefined && tail.index === s.log.lastIndex) s.log.lastTerm = tail.term
  invariant(
    tail === undefined || tail.index <= s.log.lastIndex,
    "the storage gives its whole log or names the corruption",
    () => `tail ${tail?.index}, last entry ${s.log.lastIndex}`
  )
}

/** Appends placeholders for the lost entries up to `until`. */
const addHoles = (s: State, holes: Array<{ from: number; to: number }>, until: number): void => {
  while (holes.length > 0 && (holes[0] as { from: number }).from === s.log.lastIndex + 1 && s.log.lastIndex < until) {
    const { from, to } = holes.shift() as { from: number; to: number }
    for (let index = from; index <= Math.min(to, until); index++) s.log.append(corruptedEntry(index))
    const previous = s.holes[s.holes.length - 1]
    const end = Math.min(to, until)
    if (previous !== undefined && previous.lastMissing + 1 === from) previous.lastMissing = previous.lastLost = end
    else s.holes.push({ firstLost: from, firstMissing: from, lastMissing: end, lastLost: end })
  }
}
