/** Counts and logs that the process of a subscription's worker has died. The cleanup knows of it only by its lock. */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type { Key } from "../../../core/keys/Key.ts"
import { encodeStringPrefix } from "../../../core/keys/KeyCodec.ts"
import { decodePart } from "../../../core/keys/KeyDecode.ts"
import { topicTreePrefix } from "../../../core/locks/CoordinationCells.ts"
import { root, stampOf, ticketPrefixesOf, type Unlock } from "../../../core/locks/LockCells.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { Backlog } from "./Backlog.ts"
import { labelOf } from "./messageIds.ts"

const topicTrees = root + encodeStringPrefix(topicTreePrefix)

export const isOfSubscription = ({ tree }: Unlock): boolean => tree.startsWith(topicTrees)

/**
 * Returns the subscription of a lock's cleanup action with this stamp, and its `Backlog` if that worker was the active
 * one. It ignores keys that Weft has not made: a user of the raw store can write any action.
 */
const workerOf = (tx: TxView, { nodes, tree }: Unlock, stamp: Key) => {
  const names = Result.try(() => ({
    collection: String(decodePart(tree, root.length).part).slice(topicTreePrefix.length),
    subscription: String(decodePart(nodes.at(-1)!.node, 0).part)
  }))
  if (Result.isFailure(names)) return undefined
  const { collection, subscription } = names.success
  const start = ticketPrefixesOf(tree, nodes).at(-1)!
  const wasActive = tx.range({ start, end: start + stamp, limit: 1 }).length === 0
  return { collection, subscription, backlog: wasActive ? new Backlog(collection, subscription) : undefined }
}

/** Whether the worker of the cleanup action at `key` had a message that is a suspect now (`crashes.ts`). */
export const hadSuspect = (tx: TxView, action: Unlock, key: Key): boolean =>
  workerOf(tx, action, stampOf(key))?.backlog?.hasSuspect(tx) === true

/**
 * Runs with the cleanup action at `key`. It writes a cell of the topic, which whoever may request the lock may write,
 * too.
 */
export const afterDeadWorker = (tx: TxView, action: Unlock, key: Key, suspects: number): void => {
  const worker = workerOf(tx, action, stampOf(key))
  if (worker === undefined) return
  const { backlog, collection, subscription } = worker
  backlog?.countCrash(tx, suspects, key)
  const message = `${labelOf(collection, subscription)}: the process of a worker ended, or sent no heartbeat for its lease. If it was handling a message, that counts as a delivery. \`weft topic lag\` shows the next message`
  tx.onCommit({ effect: Effect.annotateLogs(Effect.logWarning(message), { collection, subscription }) })
}
