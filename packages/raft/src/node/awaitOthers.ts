/**
 * Waits until every voter of a Raft cluster has applied what was committed before. Then even the local reads of each of
 * them show it.
 */
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import type { NodeId } from "../core/Types.ts"
import type { Driver } from "../driver/Driver.ts"
import { NotApplied } from "../RaftError.ts"
import type { Connections } from "../Transport.ts"
import type { AdminReply } from "./AdminRequest.ts"

/** Replies as soon as this node has applied everything that was committed before the request. */
export const replyWhenCaughtUp = (driver: Driver | undefined): Effect.Effect<AdminReply> =>
  Effect.callback((resume) => {
    const reply = (isDone: boolean): void =>
      resume(
        Effect.succeed(
          isDone ? { _tag: "Done", changed: false, addresses: {} } : { _tag: "Denied", because: "NotLeader" }
        )
      )
    if (driver === undefined) return reply(false)
    // A linearizable read waits for just that.
    return Effect.sync(driver.read("readIndex", (index) => reply(index !== undefined)))
  })

/** Asks each other voter until it has confirmed, at most for `waitMillis`. Opens a connection to each. */
export const awaitOthers = (
  driver: Driver,
  connections: Connections,
  { intervalMillis, waitMillis }: { readonly intervalMillis: number; readonly waitMillis: number }
): Effect.Effect<void, NotApplied> =>
  Effect.suspend(() => {
    const { addresses, outgoing, voters } = driver.raft.configuration.configuration
    const isBehind = (id: NodeId): Effect.Effect<boolean> =>
      connections
        .ask(addresses[id] ?? id, { _tag: "CatchUp" })
        .pipe(
          Effect.match({ onFailure: () => false, onSuccess: ({ _tag }) => _tag === "Done" }),
          Effect.repeat({ until: (isDone) => isDone, schedule: Schedule.spaced(intervalMillis) }),
          Effect.as(false),
          Effect.timeoutOrElse({ duration: waitMillis, orElse: () => Effect.succeed(true) })
        )
    const others = new Set([...voters, ...outgoing])
    others.delete(driver.raft.id)
    return Effect.flatMap(Effect.filter(others, isBehind, { concurrency: "unbounded" }), (nodes) =>
      nodes.length === 0 ? Effect.void : Effect.fail(new NotApplied({ nodes }))
    )
  })
