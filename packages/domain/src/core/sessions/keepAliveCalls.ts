/**
 * Recognizes keep-alive calls: the reads and commits by which a process keeps its session, or releases what it holds.
 * Overload must not refuse them. Otherwise processes would lose their locks, or keep them too long.
 */
import type { ReadRequest, Write } from "../commits/Commit.ts"
import type { Key } from "../keys/Key.ts"
import { shared } from "../SystemKeys.ts"

const keepAlivePrefixes = [shared.sessions, shared.locks, shared.modeLocks]

const isKeepAliveKey = (key: Key): boolean =>
  key[0] === shared.sessions[0] && keepAlivePrefixes.some((prefix) => key.startsWith(prefix))

const isSessionWrite = (write: Write): boolean => write._tag === "Set" && write.key.startsWith(shared.sessions)

/**
 * Whether a write releases something. The release of a lock and the acknowledgement of an item each delete their
 * cleanup action from the session.
 */
const isRelease = (write: Write): boolean => write._tag === "Delete" && isKeepAliveKey(write.key)

/** Also true for the commit that opens a session. */
export const isHeartbeat = (writes: ReadonlyArray<Write>): boolean => writes.length > 0 && writes.every(isSessionWrite)

export const isKeepAliveCommit = (writes: ReadonlyArray<Write>): boolean =>
  isHeartbeat(writes) || writes.some(isRelease)

export const isKeepAliveRead = ({ keys, ranges }: ReadRequest): boolean =>
  keys.some(isKeepAliveKey) || ranges.some(({ start }) => isKeepAliveKey(start))
