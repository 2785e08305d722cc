/** Processes that share a store 1 ms away, in simulated time. One can be killed: its calls then get no further response. */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { Store } from "../../../src/transaction/Store.ts"

export const makeProcesses = (options?: MemoryBackend.Options) => {
  const server = MemoryBackend.make(options)
  const isOver = Deferred.makeUnsafe<void>()
  const open = Effect.gen(function* () {
    const state = { isKilled: false }
    const unlessKilled = Effect.suspend(() => (state.isKilled ? Deferred.await(isOver) : Effect.void))
    const oneWay = Effect.andThen(Effect.sleep(1), unlessKilled)
    const far = <A, E>(call: () => Effect.Effect<A, E>) => Effect.tap(Effect.andThen(oneWay, call), oneWay)
    const backend = Backend.of({
      capabilities: { ...server.capabilities, reach: "network", history: false },
      read: (request) => far(() => server.read(request)),
      commit: (requests) => far(() => server.commit(requests)),
      outcome: (id) => far(() => server.outcome(id)),
      changes: server.changes
    })
    const context = yield* Layer.build(Store.layer(Layer.succeed(Backend, backend)))
    return { state, run: Effect.provideContext(context) }
  })
  /** Lets killed processes close their stores. */
  return { open, revive: Deferred.succeed(isOver, undefined) }
}

export type Process = Effect.Success<ReturnType<typeof makeProcesses>["open"]>
