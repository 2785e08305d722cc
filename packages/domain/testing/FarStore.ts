/** A store for several processes that is 1 ms away, and counts its calls. Use it in simulated time. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Backend } from "../src/backend/Backend.ts"
import * as MemoryBackend from "../src/backend/MemoryBackend.ts"
import * as StoreError from "../src/backend/StoreError.ts"
import type { CommitRequest } from "../src/core/commits/Commit.ts"
import { priorityPrefix } from "../src/core/commits/Footprint.ts"
import { Store } from "../src/transaction/Store.ts"

const isPriority = ({ writes: [first] }: CommitRequest): boolean =>
  first?._tag === "Append" && first.prefix === priorityPrefix

const noReply = StoreError.make(
  new StoreError.CommitUnknown({ message: "The reply was lost.", client: "", sequence: 0 })
)

/**
 * Makes the store. It loses the reply to every `loseEvery`th commit. `open` starts a process. With `dies`, that reaches
 * the store no more after its first commit for which `isClaim` holds.
 */
export const make = (isClaim: (request: CommitRequest) => boolean, loseEvery = Infinity) => {
  const server = MemoryBackend.make()
  const counts = { calls: 0, commits: 0, claims: 0, conflicts: 0, priorities: 0 }
  const open = (dies = false) => {
    let isDead = false
    const far = <A>(call: () => Effect.Effect<A, StoreError.StoreError>) =>
      Effect.suspend(() => {
        return isDead ? Effect.fail(noReply) : Effect.tap(Effect.delay(Effect.suspend(call), 1), Effect.sleep(1))
      })
    const commit: typeof server.commit = (requests) =>
      Effect.flatMap(server.commit(requests), (replies) => {
        if (requests.some(isClaim)) counts.claims++
        counts.priorities += requests.filter(isPriority).length
        isDead ||= dies && requests.some(isClaim)
        counts.conflicts += replies.filter(({ _tag }) => _tag === "Conflict").length
        return ++counts.commits % loseEvery === 0 ? Effect.fail(noReply) : Effect.succeed(replies)
      })
    const backend = Layer.succeed(Backend, {
      capabilities: { ...server.capabilities, reach: "network", history: false },
      read: (request) => {
        // After a conflict, a process polls for priorities in the background. No take waits for that.
        if (request.ranges[0]?.start !== priorityPrefix) counts.calls++
        return far(() => server.read(request))
      },
      commit: (requests) => {
        counts.calls++
        return far(() => commit(requests))
      },
      outcome: (id) => far(() => server.outcome(id)),
      changes: server.changes
    })
    return Effect.map(Layer.build(Store.layer(backend)), (context) => Context.get(context, Store))
  }
  return { counts, open }
}
