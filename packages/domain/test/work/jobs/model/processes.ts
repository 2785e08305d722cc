/**
 * Processes that share a store, in simulated time. One can be killed: its calls then get no further response. Each has a
 * wall clock of its own, which can be wrong and can jump.
 */
import * as Clock from "effect/Clock"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import type { Backend } from "../../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../../src/backend/MemoryBackend.ts"
import { StoreClock } from "../../../../src/backend/time/StoreClock.ts"
import { askForTime } from "../../../../src/backend/time/storeTime.ts"
import * as FarStore from "../../../support/FarStore.ts"
import { wrongClock } from "../../../support/internal/wrongClock.ts"

/** The time of the simulation, whatever the clock of the process says. */
export const trueMillis: Effect.Effect<number> = Effect.map(Clock.monotonicTimeNanos, (nanos) =>
  Number(nanos / 1_000_000n)
)

/** How far a clock is ahead of the true time. Change it to let the clock jump. */
export interface Skew {
  aheadMillis: number
}

export interface Options extends MemoryBackend.Options {
  /** The time of a call to the store, and of its response. Default 1. */
  readonly oneWayMillis?: number | undefined
  /** Set if the store has a clock. */
  readonly storeClock?: Skew | undefined
}

/** Makes a store as Redis is one: each response has the time at which the store has handled the call. */
const withClock = Effect.fnUntraced(function* (server: Backend["Service"], route: FarStore.Route, skew: Skew) {
  const clock = yield* StoreClock.make("the store")
  const timed = <A, E>(call: Effect.Effect<A, E>) =>
    Effect.suspend(() => {
      const sentMillis = clock.monotonicMillis()
      const stamped = Effect.zipWith(call, trueMillis, (reply, now) => [reply, now + skew.aheadMillis] as const)
      return Effect.map(
        FarStore.send(() => stamped, route),
        ([reply, millis]) => {
          clock.observe(millis, sentMillis)
          return reply
        }
      )
    })
  const remote = FarStore.uncached(server, route)
  const backend: Backend["Service"] = {
    ...remote,
    capabilities: { ...remote.capabilities, clock },
    read: (request) => timed(server.read(request)),
    commit: (requests) => timed(server.commit(requests))
  }
  return yield* Effect.as(Effect.orDie(askForTime(backend)), backend)
})

/** Makes a store as Ceph is one: each process uses its own time. */
const withoutClock = (server: Backend["Service"], route: FarStore.Route): Backend["Service"] => {
  const remote = FarStore.remote(server, route)
  return { ...remote, capabilities: { ...remote.capabilities, clock: undefined } }
}

export const makeProcesses = ({ limits, oneWayMillis = 1, storeClock, version }: Options = {}) => {
  const server = MemoryBackend.make({ limits, version })
  const isOver = Deferred.makeUnsafe<void>()
  let trueClock: Clock.Clock | undefined
  const openWith = Effect.fnUntraced(function* (aheadMillis: number) {
    const state = { isKilled: false, aheadMillis }
    const unlessKilled = Effect.suspend(() => (state.isKilled ? Deferred.await(isOver) : Effect.void))
    const oneWay = Effect.andThen(Effect.sleep(oneWayMillis), unlessKilled)
    const route = { there: oneWay, back: oneWay }
    // One process may start another, and must not pass its own skew on.
    const clock = wrongClock((trueClock ??= yield* Clock.Clock), () => state.aheadMillis)
    const onMachine = Effect.provideService(Clock.Clock, clock)
    const backend =
      storeClock === undefined ? withoutClock(server, route) : yield* onMachine(withClock(server, route, storeClock))
    const process = yield* onMachine(FarStore.openProcess(backend))
    const run: typeof process.run = (self) => onMachine(process.run(self))
    return { state, run }
  })
  /** `revive` lets killed processes close their stores. */
  return { open: openWith(0), openWith, revive: Deferred.succeed(isOver, undefined) }
}

export type Process = Effect.Success<ReturnType<typeof makeProcesses>["open"]>
