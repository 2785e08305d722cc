/**
 * Checks whether a user still has the permissions for what its session holds, such as a lock or a leased item. Each
 * such thing has a cleanup action, and the action shows which permission it needs. A server ends a session that fails
 * this check. Pure.
 */
import { decode, decodePart } from "@weft/domain/core/keys/KeyDecode"
import { electionTree, mutexTree } from "@weft/domain/core/locks/CoordinationCells"
import { S } from "@weft/domain/core/locks/LockRules"
import * as SystemKeys from "@weft/domain/core/SystemKeys"
import type { Value } from "@weft/domain/core/values/Value"
import { checkAction } from "@weft/domain/internal"
import { covers, type Need, type Permissions } from "./needs.ts"

const { barriers, modeLocks } = SystemKeys.shared

/**
 * Returns the permissions that allow a session to hold the cells under `prefix`. Any one of them is enough. Empty if
 * the cells are only bookkeeping.
 */
const needsOfCell = (prefix: string): ReadonlyArray<Need> => {
  const { part: first } = decodePart(prefix, 0)
  if (typeof first === "string") return [{ kind: "collection", name: first, isWrite: true }]
  const nameAt = prefix.startsWith(modeLocks) ? 3 : prefix.startsWith(barriers) ? 2 : undefined
  return nameAt === undefined ? [] : [{ kind: "coordination", name: String(decode(prefix)[nameAt]) }]
}

const needsOfNode = (tree: string, node: string): ReadonlyArray<Need> => {
  const path = decode(node)
  const isPrimitive = tree === mutexTree || tree === electionTree
  return [
    { kind: "lock", tree, path },
    ...(isPrimitive ? [{ kind: "coordination", name: String(path[0]) } as const] : [])
  ]
}

/** Whether the permissions cover what a cleanup action releases or requeues. A server must have written the action. */
export const mayHold = (permissions: Permissions, value: Value): boolean => {
  const checked = checkAction(value)
  if (checked === undefined) return true
  const { action, prefixes } = checked
  const held =
    action.kind === "unlock"
      ? action.nodes.flatMap(({ mode, node }) =>
          // Intention locks (`IS`, `IX`) need no permission. `SIX` does, because it includes a read lock on the node.
          mode < S ? [] : [needsOfNode(String(decode(action.tree)[2]), node)]
        )
      : prefixes.map(needsOfCell)
  return held.every((needs) => needs.length === 0 || needs.some((need) => covers(permissions, need)))
}
