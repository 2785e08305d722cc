/**
 * Computes majorities: who wins an election, and which value a majority of the nodes has reached. A configuration is
 * given as one set of voters, or as two while the members are being changed (Raft thesis, 4.3). A decision then needs a
 * majority in each.
 */

import { invariant } from "../invariant.ts"

/** The smallest majority of `size` voters. */
export const majority = (size: number): number => Math.floor(size / 2) + 1

export type VoteResult = "won" | "lost" | "pending"

const resultInSet = (voters: ReadonlyArray<string>, votes: ReadonlyMap<string, boolean>): VoteResult => {
  let granted = 0
  let refused = 0
  for (const voter of voters) {
    const vote = votes.get(voter)
    if (vote === true) granted++
    else if (vote === false) refused++
  }
  if (granted >= majority(voters.length)) return "won"
  return refused > voters.length - majority(voters.length) ? "lost" : "pending"
}

/** Won if it is won in every set, lost if it is lost in any. An empty set (configuration unknown) never wins. */
export const voteResult = (
  voterSets: ReadonlyArray<ReadonlyArray<string>>,
  votes: ReadonlyMap<string, boolean>
): VoteResult => {
  let result: VoteResult = "won"
  for (const voters of voterSets) {
    const one = resultInSet(voters, votes)
    if (one === "lost") return "lost"
    if (one === "pending") result = "pending"
  }
  return result
}

/** The largest value that a majority of `members` has reached. Cost O(n log n); allocates nothing for n = 1 and 3. */
const reachedByMajority = <T>(members: ReadonlyArray<T>, value: (member: T) => number): number => {
  const size = members.length
  if (size === 1) return value(members[0] as T)
  if (size === 3) {
    const a = value(members[0] as T)
    const b = value(members[1] as T)
    const c = value(members[2] as T)
    return Math.max(Math.min(a, b), Math.min(Math.max(a, b), c))
  }
  const scratch = members.map(value)
  scratch.sort((left, right) => right - left)
  return scratch[majority(size) - 1] as number
}

/** The largest value that a majority of every set has reached. */
export const reachedByQuorum = <T>(
  voterSets: ReadonlyArray<ReadonlyArray<T>>,
  value: (member: T) => number
): number => {
  invariant(voterSets.length > 0, "a decision needs voters", () => "no set of voters")
  let reached = Infinity
  for (const members of voterSets) {
    invariant(members.length > 0, "a decision needs voters", () => "an empty set")
    reached = Math.min(reached, reachedByMajority(members, value))
  }
  return reached
}
