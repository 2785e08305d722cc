/** Processes that share a store 1 ms away, in simulated time. One can be killed: its calls then get no further response. */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as FarStore from "../../../testing/FarStore.ts"

export const makeProcesses = (options?: MemoryBackend.Options) => {
  const server = MemoryBackend.make(options)
  const isOver = Deferred.makeUnsafe<void>()
  const open = Effect.gen(function* () {
    const state = { isKilled: false }
    const unlessKilled = Effect.suspend(() => (state.isKilled ? Deferred.await(isOver) : Effect.void))
    const oneWay = Effect.andThen(Effect.sleep(1), unlessKilled)
    const { run } = yield* FarStore.openProcess(FarStore.remote(server, { there: oneWay, back: oneWay }))
    return { state, run }
  })
  /** Lets killed processes close their stores. */
  return { open, revive: Deferred.succeed(isOver, undefined) }
}

export type Process = Effect.Success<ReturnType<typeof makeProcesses>["open"]>
