/**
 * Joins batches into one, so that they share a write of the store. Each gets the replies that it would have received if
 * the batches had been committed one after the other. Pure.
 */
import type { CommitRequest, Reply } from "./Commit.ts"
import { isEarlier } from "./Limits.ts"

interface Batch {
  readonly requests: ReadonlyArray<CommitRequest>
}

/**
 * Whether a batch keeps its meaning when it is appended to other batches. A range check with `after: i` depends on
 * requests 0 to i of its batch. After a join, these would include the requests of the other batches. A read with an
 * invalid `after` could refer to such a request, too.
 */
export const canFollowOthers = (requests: ReadonlyArray<CommitRequest>): boolean =>
  requests.every(
    ({ ranges, reads }, index) =>
      ranges.every(({ after }) => after === undefined) &&
      reads.every(({ after }) => after === undefined || isEarlier(after, index))
  )

/** Returns how many batches at the front of a queue can be joined into at most `maxRequests` requests. At least one. */
export const joinableCount = (queue: ReadonlyArray<Batch>, maxRequests: number): number => {
  let size = queue[0]!.requests.length
  let count = 1
  for (; count < queue.length; count++) {
    const { requests } = queue[count]!
    size += requests.length
    if (size > maxRequests || !canFollowOthers(requests)) break
  }
  return count
}

export const joinBatches = (batches: ReadonlyArray<Batch>): ReadonlyArray<CommitRequest> => {
  if (batches.length === 1) return batches[0]!.requests
  const requests: Array<CommitRequest> = []
  for (const batch of batches) requests.push(...withOffset(batch.requests, requests.length))
  return requests
}

/** Splits the replies to `joinBatches(batches)` into the replies of each batch. */
export const splitReplies = (
  batches: ReadonlyArray<Batch>,
  replies: ReadonlyArray<Reply>
): ReadonlyArray<ReadonlyArray<Reply>> => {
  let end = 0
  return batches.map(({ requests }) => {
    const offset = end
    end += requests.length
    return replies.slice(offset, end).map((reply) => withoutOffset(reply, offset))
  })
}

/**
 * A read refers to an earlier request of its batch by index (`after`). Shifts these indexes by `offset`, the number of
 * requests that now precede the batch.
 */
const withOffset = (batch: ReadonlyArray<CommitRequest>, offset: number): ReadonlyArray<CommitRequest> => {
  if (offset === 0 || batch.every(({ reads }) => reads.every(({ after }) => after === undefined))) return batch
  return batch.map((request) => ({
    ...request,
    reads: request.reads.map((read) => (read.after === undefined ? read : { ...read, after: read.after + offset }))
  }))
}

/** Undoes `withOffset` in a reply. */
const withoutOffset = (reply: Reply, offset: number): Reply =>
  reply._tag === "Conflict" && reply.dependsOn !== undefined ? { ...reply, dependsOn: reply.dependsOn - offset } : reply
