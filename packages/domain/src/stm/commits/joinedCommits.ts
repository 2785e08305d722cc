/**
 * Sends a batch of like commits, such as those of concurrent `add`s to one job queue, as a single request. The store
 * then checks their reads, updates their counter and logs a commit only once.
 *
 * Each transaction has run by itself, and could be withdrawn until now. The commits have the same reads, so each would
 * have got the same verdict. They share an id and a version. If the store refuses the request, one of them may be the
 * reason, so they all run again. A second attempt never joins.
 */
import type { CommitRequest, Reply, Take, Write } from "../../core/commits/Commit.ts"
import type { JournalEntry } from "../../core/commits/Journal.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { PendingCommit } from "./PendingCommit.ts"

/**
 * Whether all commits of a batch can be one request. Nobody may have read speculatively since the first was queued. A
 * state between two of them would get the version of the state after all, and so look current.
 */
export const canJoin = (commits: ReadonlyArray<PendingCommit>, readPosition: number): boolean =>
  commits.length > 1 &&
  readPosition < commits[0]!.position &&
  commits.every((pending) => isPlain(pending) && isLike(pending, commits[0]!))

/** Whether a commit only sets keys and adds to counters, apart from one take, which is its last write. */
const isPlain = ({ isJoinable, ranges, turn, writes }: PendingCommit): boolean =>
  isJoinable &&
  turn === undefined &&
  ranges.length === 0 &&
  writes.length > 0 &&
  writes.every(({ _tag }, i) => _tag === "Set" || _tag === "Add" || (_tag === "Take" && i === writes.length - 1))

const isLike = (pending: PendingCommit, first: PendingCommit): boolean =>
  pending.opened === first.opened &&
  pending.atMillis === first.atMillis &&
  takeOf(pending)?.from === takeOf(first)?.from &&
  pending.reads.length === first.reads.length &&
  pending.reads.every((read, i) => isSameRead(read, first.reads[i]!))

const isSameRead = (read: JournalEntry, other: JournalEntry): boolean =>
  read.dependsOn === undefined && read.key === other.key && read.base?.version === other.base?.version

const takeOf = ({ writes }: PendingCommit): Take | undefined => {
  const last = writes[writes.length - 1]!
  return last._tag === "Take" ? last : undefined
}

/** Makes the request of the first commit that of all, and marks them as sent under its id. */
export const join = (commits: ReadonlyArray<PendingCommit>, first: CommitRequest): CommitRequest => {
  let { base } = first
  for (const pending of commits) {
    pending.status = "sent"
    pending.sequence = first.id!.sequence
    if (pending.base >= 0) base = Math.min(base, pending.base)
  }
  return { ...first, base, writes: joinWrites(commits) }
}

/** Returns all sets, one addition for each counter, and one take. */
const joinWrites = (commits: ReadonlyArray<PendingCommit>): ReadonlyArray<Write> => {
  const joined: Array<Write> = []
  const sums = new Map<Key, number>()
  let limit = 0
  for (const { writes } of commits) {
    for (const write of writes) {
      if (write._tag === "Add") sums.set(write.key, (sums.get(write.key) ?? 0) + write.delta)
      else if (write._tag === "Take") limit += write.limit
      else joined.push(write)
    }
  }
  for (const [key, delta] of sums) joined.push({ _tag: "Add", key, delta })
  const take = takeOf(commits[0]!)
  if (take !== undefined) joined.push({ ...take, limit })
  return joined
}

/** A made-up reply that makes a transaction run again, without using up a retry. */
export const runAgain: Reply = { _tag: "TooOld", versionWatermark: 0, version: 0 }

const nothingTaken = [[]]

/**
 * Returns a reply for each commit. All that the take has moved counts for the first one, because only that one moves
 * the speculative state to the new version.
 */
export const splitReply = (commits: ReadonlyArray<PendingCommit>, reply: Reply): ReadonlyArray<Reply> => {
  if (reply._tag !== "Committed") return commits.map(() => (reply._tag === "Refused" ? runAgain : reply))
  const { taken, version } = reply
  const first: Reply = { _tag: "Committed", version, taken }
  const later: Reply = { _tag: "Committed", version, taken: taken && nothingTaken }
  return commits.map((_, i) => (i === 0 ? first : later))
}
