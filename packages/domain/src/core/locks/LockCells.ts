/**
 * Defines where a store keeps its locks on paths: the keys and values of their cells. `sid` is the id of a session. A
 * ticket marks the position of a request in the queue of one node of the tree.
 *
 * | cell | key | value |
 * |---|---|---|
 * | ticket | `(null, "lock", tree, node, mode, stamp)` | the session |
 * | cleanup action | `(null, "session", null, sid, "lock", stamp)` | tree, nodes with modes, and what the caller holds |
 *
 * A request writes the cleanup action and one ticket per node with the same stamp: the version of its commit, and its
 * index there. Every transaction under the lock reads the action, so it can't commit once the lock is gone. The action
 * releases the lock when its session ends (`SessionCells.ts`).
 */
import type { Range } from "../commits/Commit.ts"
import type { Version } from "../commits/Version.ts"
import { type Key, prefixEnd, type Stamp } from "../keys/Key.ts"
import { encodePart, stampLength } from "../keys/KeyCodec.ts"
import { decodePart } from "../keys/KeyDecode.ts"
import { conflictingModeRuns, type Mode, modes, type NodeMode } from "./LockRules.ts"
import { cleanupPrefix, type Unlock } from "../sessions/SessionCells.ts"
import * as SystemKeys from "../SystemKeys.ts"

/** The tickets of all trees are below this key. */
export const root = SystemKeys.shared.locks

/** Prefix of all tickets of a tree. */
export const treePrefix = (tree: string): Key => root + encodePart(tree)

/**
 * The key of a ticket without its stamp. The node's path is encoded as a single key part. Otherwise the range of a
 * node's tickets would include the tickets of the nodes below it.
 */
export const ticketPrefix = (tree: Key, node: Key, mode: Mode): Key => tree + encodePart(node) + modeParts[mode]!

const modeParts: ReadonlyArray<Key> = modes.map((mode) => encodePart(mode))
const modeEnds = modeParts.map(prefixEnd)

/**
 * Where a request has its ticket at one node, and where the conflicting tickets are. One ticket in any of these ranges
 * blocks the request.
 */
interface TicketRanges {
  readonly tree: Key
  readonly prefix: Key
  readonly conflictRanges: ReadonlyArray<Range>
}

/**
 * Caches the results of `ticketRangesOf`, by mode and node. A lock needs each result three times, and most locks have
 * the same ancestors as the locks just before them.
 */
const rangeCache = modes.map(() => new Map<Key, TicketRanges>())
const maxCachedNodes = 128
const maxCachedKeyBytes = 512

export const ticketRangesOf = (tree: Key, { mode, node }: NodeMode): TicketRanges => {
  const recent = rangeCache[mode]!
  const known = recent.get(node)
  if (known?.tree === tree) return known
  const at = tree + encodePart(node)
  const conflictRanges = conflictingModeRuns[mode]!.map((run) => ({
    start: at + modeParts[run[0]]!,
    end: at + modeEnds[run[1]]!,
    limit: 1
  }))
  const ticketRanges = { tree, prefix: at + modeParts[mode]!, conflictRanges }
  if (recent.size >= maxCachedNodes) recent.clear()
  if (at.length <= maxCachedKeyBytes) recent.set(node, ticketRanges)
  return ticketRanges
}

/** As `ticketPrefix`, for many look-ups. Encodes each node once. */
export const ticketPrefixes = (tree: Key): ((node: Key, mode: Mode) => Key) => {
  const known = new Map<Key, Key>()
  return (node, mode) => {
    let at = known.get(node)
    if (at === undefined) known.set(node, (at = tree + encodePart(node)))
    return at + modeParts[mode]!
  }
}

/** Decodes the key of a ticket. */
export const ticketOf = (key: Key, tree: Key): { readonly node: Key; readonly mode: Mode; readonly stamp: Key } => {
  const node = decodePart(key, tree.length)
  const mode = decodePart(key, node.next)
  return { node: node.part as Key, mode: mode.part as Mode, stamp: key.slice(mode.next) }
}

let lastSession: { readonly sid: string; readonly prefix: Key } | undefined

/** Key of a cleanup action without its stamp. Caches the last result: a process mostly asks for its own session. */
export const actionPrefix = (sid: string): Key => {
  if (lastSession?.sid !== sid) lastSession = { sid, prefix: cleanupPrefix(sid) + encodePart("lock") }
  return lastSession.prefix
}

/** Returns the stamp of a request from the key of its cleanup action. */
export const stampOf = (actionKey: Key): Key => actionKey.slice(-stampLength)

/** Returns the version of the commit that has made a request. */
export const versionOf = (stamp: Key): Version => (decodePart(stamp, 0).part as { readonly version: Version }).version

/** The position of a request, as lists show it. */
export interface Position {
  /** The version of the commit that has made the request. A smaller one is earlier in the queue. */
  readonly stamp: Version
  /** The order of the requests that share that commit. */
  readonly index: number
}

export const positionOf = (stamp: Key): Position => {
  // The cast is right, because the key has one part, a stamp.
  const { index, version } = decodePart(stamp, 0).part as Stamp
  return { stamp: version, index }
}

export const comparePositions = (a: Position, b: Position): number => a.stamp - b.stamp || a.index - b.index

/** Keys of a request's tickets without their stamp. */
export const ticketPrefixesOf = (tree: Key, nodes: ReadonlyArray<NodeMode>): ReadonlyArray<Key> =>
  nodes.map(({ mode, node }) => ticketPrefix(tree, node, mode))

/** Returns the keys of a request's tickets. */
export const ticketKeys = (tree: Key, nodes: ReadonlyArray<NodeMode>, stamp: Key): ReadonlyArray<Key> =>
  nodes.map((each) => ticketRangesOf(tree, each).prefix + stamp)

export type { Unlock }
