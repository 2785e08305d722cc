/** Switches a cluster to the newest rules for commits, once all its nodes know them. */
import { setImmediate } from "node:timers/promises"
import * as Effect from "effect/Effect"
import type * as RaftNode from "@weft/raft/RaftNode"
import { codeVersion } from "./StoreMachine.ts"

/**
 * Asks the cluster to validate commits by the rules of this version of Weft. The leader refuses that while a node is
 * missing or runs an older version. In that case, the next node that starts asks again.
 */
export const useLatestRules = (node: RaftNode.RaftNode) =>
  Effect.flatMap(
    // This node may have only just started. Let one iteration of the event loop pass, so that the leader can learn of
    // it.
    Effect.promise(() => setImmediate()),
    () => (node.driver.replica.version < codeVersion ? node.switchVersion(codeVersion) : Effect.void)
  )
