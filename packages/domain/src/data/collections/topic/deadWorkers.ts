/** Counts and logs that the process of a subscription's worker has died. The cleanup knows of it only by its lock. */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type { Key } from "../../../core/keys/Key.ts"
import { encodeStringPrefix } from "../../../core/keys/KeyCodec.ts"
import { decodePart } from "../../../core/keys/KeyDecode.ts"
import { topicTreePrefix } from "../../../core/locks/CoordinationCells.ts"
import { root, ticketPrefixesOf, type Unlock } from "../../../core/locks/LockCells.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { Backlog } from "./Backlog.ts"
import { labelOf } from "./messageIds.ts"

const topicTrees = root + encodeStringPrefix(topicTreePrefix)

export const isOfSubscription = ({ tree }: Unlock): boolean => tree.startsWith(topicTrees)

/**
 * Runs with the cleanup action of a lock that has this stamp. It writes a cell of the topic, which whoever may request
 * the lock may write, too. It ignores keys that Weft has not made: a user of the raw store can write any action.
 */
export const afterDeadWorker = (tx: TxView, { nodes, tree }: Unlock, stamp: Key): void => {
  const names = Result.try(() => ({
    collection: String(decodePart(tree, root.length).part).slice(topicTreePrefix.length),
    subscription: String(decodePart(nodes.at(-1)!.node, 0).part)
  }))
  if (Result.isFailure(names)) return
  const { collection, subscription } = names.success
  const start = ticketPrefixesOf(tree, nodes).at(-1)!
  const wasActive = tx.range({ start, end: start + stamp, limit: 1 }).length === 0
  if (wasActive) new Backlog(collection, subscription).countFirstDelivery(tx)
  const message = `${labelOf(collection, subscription)}: the process of a worker ended, or sent no heartbeat for its lease. If it was handling a message, that counts as a delivery. \`weft topic lag\` shows the next message`
  tx.onCommit({ effect: Effect.annotateLogs(Effect.logWarning(message), names.success) })
}
