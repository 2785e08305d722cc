/**
 * Chooses the events of a Raft node that an operator must know about, and says what each means. The node logs the text.
 */
import type { RaftEvent } from "../core/Types.ts"

export const warningFor = (event: RaftEvent): string | undefined => {
  switch (event._tag) {
    case "QuorumLost":
      return "it was the leader, but can no longer reach a majority. Commands have to wait until a majority is connected"
    case "DiskHung":
      return event.hung ? "its disk does not respond. Until it does, the node neither leads nor votes" : undefined
    case "CorruptionFound":
      return event.from > event.to
        ? undefined
        : `entries ${event.from} to ${event.to} on its disk are corrupted. They are being repaired. Check the disk`
    case "CorruptionOnMajority":
      return (
        `entries ${event.from} to ${event.to} are corrupted, and no reachable node has them. ` +
        "The cluster stops until a node with these entries returns"
      )
    case "LogLost":
      return "its disk is empty, has lost acknowledged entries, or is an old copy. It casts no vote until it has the log of a leader"
    default:
      return undefined
  }
}
