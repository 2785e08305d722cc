/** Logs that the process of a subscription's worker has died. The cleanup knows of that worker only by its lock. */
import * as Effect from "effect/Effect"
import { encodeStringPrefix } from "../../../core/keys/KeyCodec.ts"
import { decodePart } from "../../../core/keys/KeyDecode.ts"
import { topicTreePrefix } from "../../../core/locks/CoordinationCells.ts"
import { root, type Unlock } from "../../../core/locks/LockCells.ts"
import { labelOf } from "./messageIds.ts"

const topicTrees = root + encodeStringPrefix(topicTreePrefix)

export const isOfSubscription = ({ tree }: Unlock): boolean => tree.startsWith(topicTrees)

/** Logs nothing for keys that Weft has not made. A user of the raw store can write any cleanup action. */
export const warnOfDeadWorker = ({ nodes, tree }: Unlock): Effect.Effect<void> =>
  Effect.ignoreCause(
    Effect.suspend(() => {
      const collection = String(decodePart(tree, root.length).part).slice(topicTreePrefix.length)
      const subscription = String(decodePart(nodes.at(-1)!.node, 0).part)
      const message = `${labelOf(collection, subscription)}: the process of a worker ended, or sent no heartbeat for its lease. If it was handling a message, that starts again without a backoff. \`weft topic lag\` shows the next message`
      return Effect.annotateLogs(Effect.logWarning(message), { collection, subscription })
    })
  )
