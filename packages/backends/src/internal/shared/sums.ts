/**
 * Puts the results of a batch's additions, the new sums of its counters, into the replies of their requests. Redis and
 * PostgreSQL return all sums of a batch as one list, which costs them less than a list for each request.
 */
import { committedReply } from "@weft/domain/core/commits/Apply"
import type { Reply } from "@weft/domain/core/commits/Commit"

/**
 * Puts the sums into their replies, and returns `replies`. `pairs` is a flat list with two numbers for each applied
 * `Add`: the 1-based index of its request, and its sum. The store may have refused that request at a later write.
 */
export const addSums = (replies: Array<Reply>, pairs: ReadonlyArray<number>): ReadonlyArray<Reply> => {
  for (let at = 0; at < pairs.length;) {
    const request = pairs[at]!
    const sums: Array<number> = []
    for (; pairs[at] === request; at += 2) sums.push(pairs[at + 1]!)
    const reply = replies[request - 1]!
    if (reply._tag === "Committed") replies[request - 1] = committedReply(reply.version, reply.taken, sums)
  }
  return replies
}
