/**
 * Decides which log entries are committed (Raft paper, sections 5.3 and 5.4.2).
 *
 * An entry of the leader's own term is committed once a majority of the voters has it on disk. While the voters are
 * being changed, this takes a majority of the old ones and a majority of the new ones. All earlier entries are then
 * committed, too.
 *
 * The leader counts itself like any follower, by what is on its own disk. So a leader with a slow disk does not delay
 * commits.
 */
import { entryBytes } from "./Log.ts"
import type { Progress } from "./Progress.ts"
import { reachedByQuorum } from "../election/Quorum.ts"
import type { State } from "../State.ts"
import { invariant } from "../invariant.ts"
import type { Index } from "../Types.ts"

const matchOf = (peer: Progress): Index => peer.match

/** Leader: advances the commit index as far as possible. Returns true if it moved. */
export const advanceCommit = (s: State): boolean => {
  const index = reachedByQuorum(s.voterSets, matchOf)
  if (index <= s.commit || s.log.termAt(index) !== s.term) return false
  commitTo(s, index)
  // Followers may wait for the commit index.
  s.isReplicationDue = true
  return true
}

const committedBytes = (s: State, index: Index): number => {
  let bytes = 0
  for (let at = s.commit + 1; at <= index; at++) bytes += entryBytes(s.log.at(at))
  return bytes
}

/** Raises the commit index. The copy on the disk is only a hint and follows with the next write. */
export const commitTo = (s: State, index: Index): void => {
  if (index <= s.commit) return
  invariant(index <= s.log.lastIndex, "only what is in the log is committed", () => `${index} > ${s.log.lastIndex}`)
  if (s.role === "leader") {
    if (index === s.log.lastIndex) s.uncommittedBytes = 0
    else s.uncommittedBytes = Math.max(0, s.uncommittedBytes - committedBytes(s, index))
  }
  s.commit = index
}

/** Counts the leader's own log as far as it is durable. */
export const countOwnLog = (s: State): void => {
  if (s.self === undefined || s.durable <= s.self.match) return
  s.self.match = s.durable
  s.self.next = s.durable + 1
  advanceCommit(s)
}
