/** Time from a write until a waiting fiber sees it, within one process and over TCP. */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { Subject, Workload } from "../lib.ts"
import { pubSub, rounds, subscriptionRef, txRetry } from "./notificationPeers.ts"
import { notice } from "../memory/ours.ts"
import { besideServer, remote, remoteConnection } from "./remote.ts"

/** Two connections, one that writes and one that listens. */
const overTcp: Subject = {
  name: "set of a remote DRef to a fiber on its changes",
  run: (seconds) =>
    besideServer("collections", (port) => {
      const { changes, set } = remote.number
      const watched = rounds(
        {
          watch: (seen) =>
            Effect.provide(
              Stream.runForEach(changes(), (change) =>
                Effect.sync(() => seen(change._tag === "Added" || change._tag === "Updated" ? change.value : 0))
              ),
              remoteConnection(port)
            ),
          write: set
        },
        seconds
      )
      return Effect.runPromise(Effect.provide(watched, remoteConnection(port)))
    })
}

export const workloads: ReadonlyArray<Workload> = [
  {
    name: "a fiber on the stream of changes",
    unit: "micros",
    ours: notice("changes"),
    peer: subscriptionRef
  },
  {
    name: "a blocked transaction",
    unit: "micros",
    ours: notice("retry"),
    peer: txRetry
  },
  {
    name: "over TCP, beside pub/sub of Redis",
    unit: "micros",
    ours: overTcp,
    peer: pubSub
  }
]
