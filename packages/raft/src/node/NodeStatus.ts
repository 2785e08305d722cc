/** What a Raft node reports about itself and its cluster when an application reads `RaftNode.status`. */
import { formatIdentity } from "../core/membership/Identity.ts"
import type { NodeId, RaftView } from "../core/Types.ts"
import type { Driver } from "../driver/Driver.ts"
import type { Connections } from "../Transport.ts"

/** A node's own view of itself and its cluster, as returned by `RaftNode.status`. */
export interface NodeStatus extends RaftView {
  /**
   * True if this node knows a leader. A leader steps down when it loses its majority, so the cluster can accept
   * commands.
   */
  readonly hasQuorum: boolean
  /** The random identity that the cluster got at its creation or last recovery. Undefined until this node knows it. */
  readonly identity: string | undefined
  /**
   * Nodes of other clusters that were heard from in the last minute, initial members that a new cluster waits for, and
   * replicated objects whose states differ. Each message says what to do.
   */
  readonly problems: ReadonlyArray<string>
  /** Members that messages of this node can reach at the moment. */
  readonly connected: ReadonlyArray<NodeId>
  /** Code version of commands that is in force. */
  readonly codeVersion: number
  /** Highest code version that this node supports. */
  readonly supports: number
  /** Number of client sessions that are open in the cluster. */
  readonly sessions: number
  readonly uptimeMillis: number
}

export const nodeStatus = (
  driver: Driver,
  connections: Connections,
  rest: Pick<NodeStatus, "problems" | "supports" | "uptimeMillis">
): NodeStatus => {
  const view = driver.raft.snapshot()
  const { lineage } = driver.raft
  const members = Object.keys(view.configuration.configuration.addresses)
  return {
    ...view,
    ...rest,
    identity: lineage && formatIdentity(lineage.identity),
    hasQuorum: view.leader !== undefined && !driver.ended,
    connected: members.filter((id) => id !== view.id && connections.isConnected(id)),
    codeVersion: driver.replica.version,
    sessions: driver.replica.sessions
  }
}
