/**
 * Applies the limits of a server to the calls of a store. `middleware.ts` does the same for those of collections.
 *
 * Each call gets a lane by its kind (`read`, `write`, `wait` or `keepAlive`) and a size in bytes. The server's `Workload`
 * then runs it, queues it, or refuses it.
 */
import * as Stream from "effect/Stream"
import type { Backend } from "@weft/domain/Backend"
import type { ChangesRequest, CommitRequest } from "@weft/domain/core/commits/Commit"
import { isKeepAliveCommit, isKeepAliveRead } from "@weft/domain/core/sessions/keepAliveCalls"
import { CallCounter } from "../../protocol/calls/callLimits.ts"
import { bytesOfCommit, bytesOfRanges } from "../../protocol/messageSize.ts"
import { InFlight, type LaneName, type Workload } from "./Workload.ts"

export interface Options {
  readonly workload: Workload
  /** `undefined` for an administrator. */
  readonly user: string | undefined
  /** Streams of changes that may be open. */
  readonly maxSubscriptions: number
}

/** Returns the store for one connection. */
export const withLimits = (
  backend: Backend["Service"],
  { maxSubscriptions, user, workload }: Options
): Backend["Service"] => {
  const connection = new InFlight()
  const streams = new CallCounter("maxSubscriptions", maxSubscriptions, "server", (error) =>
    workload.refuse(user, error)
  )
  const workOf = (name: string, lane: LaneName, bytes: number, weight = 1) => ({
    name,
    lane,
    connection,
    user,
    bytes,
    weight
  })
  return {
    ...backend,
    capabilities: { ...backend.capabilities, maxQueueMillis: workload.limits.maxQueueMillis },
    read: (request) => {
      const { keys, ranges, turn } = request
      const bytes = bytesOfKeys(keys) + bytesOfKeys(turn?.keys ?? []) + bytesOfRanges(ranges)
      const work = workOf(
        "Store.read",
        turn !== undefined ? "wait" : isKeepAliveRead(request) ? "keepAlive" : "read",
        bytes
      )
      return workload.call(work, () => backend.read(request))
    },
    commit: (requests) => {
      const bytes = requests.reduce((sum, request) => sum + bytesOfCommit(request), 0)
      const work = workOf("Store.commit", laneOf(requests), bytes, Math.max(1, requests.length))
      return workload.call(work, () => backend.commit(requests))
    },
    changes: (request: ChangesRequest) => {
      const work = workOf("Store.changes", "wait", bytesOfRanges(request.ranges ?? []))
      const changes = Stream.suspend(() => backend.changes(request))
      return streams.stream("Store.changes", workload.stream(work, changes))
    },
    outcome: (id) => workload.call(workOf("Store.outcome", "keepAlive", id.client.length), () => backend.outcome(id))
  }
}

const bytesOfKeys = (keys: ReadonlyArray<string>): number => keys.reduce((sum, key) => sum + key.length, 0)

const laneOf = (requests: ReadonlyArray<CommitRequest>): LaneName => {
  if (requests.some(({ writes }) => isKeepAliveCommit(writes))) return "keepAlive"
  // A commit without an id writes nothing. It only checks its reads.
  return requests.some(({ id }) => id !== undefined) ? "write" : "read"
}
