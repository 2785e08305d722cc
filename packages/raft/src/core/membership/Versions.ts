/**
 * Checks whether a cluster may switch to a new version of the code that applies its commands (a rolling upgrade). First
 * all nodes get the new program. Then one log entry switches to the new version, at the same log position on all nodes.
 */
import { decodeNumber } from "./Configurations.ts"
import type { State } from "../State.ts"
import type { RefusedReason } from "../Types.ts"

/** Refuses a version until every member has reported that it can apply it. A member that cannot would stop. */
export const versionRefusal = (s: State, data: Uint8Array): RefusedReason | undefined => {
  const version = decodeNumber(data)
  for (const peer of s.progress.values()) {
    if (!peer.isLeaving && peer.supports < version) return "VersionUnsupported"
  }
  return undefined
}
