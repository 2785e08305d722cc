/**
 * Defines where a store keeps its locks on paths: the keys and values of their cells. `sid` is the id of a session. A
 * ticket marks the position of a request in the queue of one node of the tree.
 *
 * | cell | key | value |
 * |---|---|---|
 * | ticket | `(null, "lock", tree, node, mode, stamp)` | the session |
 * | record | `(null, "session", null, sid, "lock", stamp)` | tree, nodes with modes, and what the caller holds |
 *
 * A request is one commit. It writes the record and one ticket per node with the same stamp, the version of the commit.
 * Every transaction under the lock reads the record, so it can't commit once the lock is gone.
 * The record is also a cleanup action (`SessionCells.ts`): the lock is released when its session ends.
 */
import type { Version } from "../commits/Version.ts"
import type { Key } from "../keys/Key.ts"
import { encodePart, stampLength } from "../keys/KeyCodec.ts"
import { decodePart } from "../keys/KeyDecode.ts"
import { type Mode, modes, type NodeMode } from "./LockRules.ts"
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

/** Key of a record without its stamp. */
export const recordPrefix = (sid: string): Key => cleanupPrefix(sid) + encodePart("lock")

/** Returns the stamp of a request from the key of its record. */
export const stampOf = (recordKey: Key): Key => recordKey.slice(-stampLength)

/** Returns the version of the commit that has made a request. */
export const versionOf = (stamp: Key): Version => (decodePart(stamp, 0).part as { readonly version: Version }).version

/** Keys of a request's tickets without their stamp. Cached, since most locks are used many times. */
export const ticketPrefixesOf = (tree: Key, nodes: ReadonlyArray<NodeMode>): ReadonlyArray<Key> => {
  let known = cachedPrefixes.get(nodes)
  if (known === undefined || known.tree !== tree) {
    known = { tree, prefixes: nodes.map(({ mode, node }) => ticketPrefix(tree, node, mode)) }
    cachedPrefixes.set(nodes, known)
  }
  return known.prefixes
}

const cachedPrefixes = new WeakMap<
  ReadonlyArray<NodeMode>,
  { readonly tree: Key; readonly prefixes: ReadonlyArray<Key> }
>()

/** Returns the keys of a request's tickets. */
export const ticketKeys = (tree: Key, nodes: ReadonlyArray<NodeMode>, stamp: Key): ReadonlyArray<Key> =>
  ticketPrefixesOf(tree, nodes).map((prefix) => prefix + stamp)

export type { Unlock }
