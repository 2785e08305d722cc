/**
 * Turns the names and paths in a user's permissions into ranges of keys. Pure.
 *
 * `Access.ts` checks the reads and writes of a user against these ranges.
 */
import { type Key, type KeySpan, keysWithin, prefixEnd } from "@weft/domain/core/keys/Key"
import { encode, encodePart, encodeStringPrefix } from "@weft/domain/core/keys/KeyCodec"
import { modeKinds, modesRoot, mutexTree, topicTreePrefix } from "@weft/domain/core/locks/CoordinationCells"
import * as LockCells from "@weft/domain/core/locks/LockCells"
import { IS, IX, type Mode, S, X } from "@weft/domain/core/locks/LockRules"
import * as SystemKeys from "@weft/domain/core/SystemKeys"
import { defaultTree, disconnectLog, reserved, type Permissions, stepsOf } from "./needs.ts"

/** Whether both ends of a range lie in one of the ranges. */
export const isCovered = (ranges: ReadonlyArray<KeySpan>, { end, start }: KeySpan): boolean =>
  ranges.some((range) => range.start <= start && start <= range.end && range.start <= end && end <= range.end)

/** Returns the intersection of `range` with each of `ranges`, if it is not empty. The results may overlap. */
export const partsWithin = <R extends KeySpan>(ranges: ReadonlyArray<KeySpan>, range: R): ReadonlyArray<R> =>
  ranges
    .map(({ end, start }) => ({
      ...range,
      start: start > range.start ? start : range.start,
      end: end < range.end ? end : range.end
    }))
    .filter(({ end, start }) => start < end)

/**
 * Returns the encoded key prefix for each name in a permission. For `shop*`, it is the prefix that all names beginning
 * with `shop` share. A name that is not well-formed Unicode is left out.
 */
const prefixesOf = (names: ReadonlyArray<string>): ReadonlyArray<Key> =>
  names
    .filter((name) => name.isWellFormed())
    .map((name) => (name.endsWith("*") ? encodeStringPrefix(name.slice(0, -1)) : encodePart(name)))

/** What comes before the name of a collection in its keys. */
export const collectionRoots = ["", ...Object.values(SystemKeys.perCollection)]

/** The keys that begin with `root` and `prefix`, without the reserved names. */
const unreserved = (root: Key, prefix: Key, reservedPrefix = reserved): ReadonlyArray<KeySpan> => {
  const { end, start } = keysWithin(root + prefix)
  const reservedRange = keysWithin(root + encodeStringPrefix(reservedPrefix))
  const before = { start, end: end < reservedRange.start ? end : reservedRange.start }
  const after = { start: start > reservedRange.end ? start : reservedRange.end, end }
  return [before, after].filter((range) => range.start < range.end)
}

/** The cells of some collections and of their schemas. */
export const collectionRanges = (names: ReadonlyArray<string>): ReadonlyArray<KeySpan> =>
  prefixesOf(names).flatMap((prefix) =>
    collectionRoots.flatMap((root) =>
      prefix === encodePart(disconnectLog) ? [keysWithin(root + prefix)] : unreserved(root, prefix)
    )
  )

export const latchRanges = ({ coordination = [] }: Permissions): ReadonlyArray<KeySpan> =>
  prefixesOf(coordination).map((prefix) => keysWithin(SystemKeys.shared.latches + prefix))

/** Where a user may queue tickets, and which tickets it sees. */
export interface TicketRanges {
  readonly writable: ReadonlyArray<KeySpan>
  readonly readable: ReadonlyArray<KeySpan>
}

const fullAccess = (prefix: Key): TicketRanges => ({ writable: [keysWithin(prefix)], readable: [keysWithin(prefix)] })

/**
 * Returns the tickets that a user needs in order to lock the nodes that begin with `node` in the tree `name`.
 *
 * The user may read and write all tickets of those nodes. `ancestors` are the nodes above them. On these, the user may
 * write only intention locks (`IS`, `IX`), and read only the modes that can block these (`S` to `X`). So it learns
 * nothing about locks on paths next to its own.
 */
const subtreeTickets = (name: string, ancestors: ReadonlyArray<Key>, node: Key): ReadonlyArray<TicketRanges> => {
  const tree = LockCells.treePrefix(name)
  const inModes = (first: Mode, last: Mode) =>
    ancestors.map((each) => ({
      start: LockCells.ticketPrefix(tree, each, first),
      end: prefixEnd(LockCells.ticketPrefix(tree, each, last))
    }))
  return [fullAccess(tree + encodeStringPrefix(node)), { writable: inModes(IS, IX), readable: inModes(S, X) }]
}

/** The tickets of locks on paths, mutexes, semaphores, locks with modes, and the workers of topics. */
export const ticketRanges = ({ coordination = [], locks = [], write = [] }: Permissions): TicketRanges => {
  const pathTickets = locks.flatMap(({ path, tree = defaultTree }) => {
    const steps = stepsOf(path)
    if (steps.length === 0) return prefixesOf([tree]).map((prefix) => fullAccess(LockCells.root + prefix))
    // A permission to one path in many trees (`tree*`) can't be expressed as a range of keys, so it gives no tickets.
    if (tree.endsWith("*") || !tree.isWellFormed() || !path.isWellFormed()) return []
    const ancestors = steps.map((_, depth) => encode(steps.slice(0, depth)))
    return subtreeTickets(tree, ancestors, encode(steps))
  })
  const primitiveTickets = prefixesOf(coordination).flatMap((name) => [
    ...subtreeTickets(mutexTree, [""], name),
    ...modeKinds.map((kind) => fullAccess(modesRoot + encodePart(kind) + name))
  ])
  const topicTickets = prefixesOf(write.map((name) => topicTreePrefix + name)).flatMap((tree) =>
    unreserved(LockCells.root, tree, topicTreePrefix + reserved)
  )
  const all = [...pathTickets, ...primitiveTickets, { writable: topicTickets, readable: topicTickets }]
  return { writable: all.flatMap(({ writable }) => writable), readable: all.flatMap(({ readable }) => readable) }
}
