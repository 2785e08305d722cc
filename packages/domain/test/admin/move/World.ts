/**
 * Locations, processes and movers in simulated time. The locations are stores in memory that pose as durable, remote
 * ones.
 */
import { Deferred, Effect, Fiber, Latch, Layer, References, type Scope, Stream } from "effect"
import { allKeys } from "../../../src/admin/backup/copyStore.ts"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { Move, Sessions, Store } from "../../../src/index.ts"
import * as FarStore from "../../support/FarStore.ts"
import type { Faults } from "../../../testing/FaultyBackend.ts"
import { Sim } from "../../../testing/Sim.ts"

export type Service = Backend["Service"]

export const simulate = <E>(test: Effect.Effect<unknown, E, Scope.Scope>, seed?: number): Promise<unknown> =>
  new Sim({ seed, idleIterations: 1 }).run(
    Effect.provideService(Effect.scoped(test), References.MinimumLogLevel, "None")
  )

export const makeLocation = (options?: MemoryBackend.Options): Service => {
  const { capabilities, sync, ...store } = MemoryBackend.make(options)
  let confirmations = 0
  return {
    ...store,
    capabilities: { ...capabilities, durability: "disk", reach: "host", isEphemeral: false },
    // Like the file store's, this cache shows a new epoch before any reply does, and its results need no validation.
    readCache: {
      version: () => sync!.version,
      cell: (key) => sync!.cell(key),
      range: (range) => sync!.range(range),
      confirmations: () => confirmations++
    }
  }
}

/** The connections of one process or mover. Nothing passes while `gate` is closed, as if the process were paused. */
export class Link {
  readonly gate = Latch.makeUnsafe(true)
  calls = 0
  onCall = (): void => {}
  faults: Faults | undefined

  layer(location: Service): Layer.Layer<Backend> {
    const there = Effect.suspend(() => {
      this.calls++
      this.onCall()
      return this.gate.await
    })
    const route = { there, back: Effect.andThen(Effect.sleep(1), this.gate.await) }
    const layer = Layer.succeed(Backend, {
      ...FarStore.delayed(location, route),
      capabilities: this.faults === undefined ? location.capabilities : { ...location.capabilities, reach: "network" },
      readCache: this.faults === undefined ? location.readCache : undefined,
      changes: (request) => Stream.tap(location.changes(request), () => this.gate.await),
      raiseEpoch: (above) => FarStore.send(() => location.raiseEpoch!(above), route)
    })
    return this.faults?.layer(layer) ?? layer
  }
}

type MoveOptions = Partial<Move.Options<never, never>> & { readonly link?: Link }

export class World {
  readonly locations: Record<string, Service> = { a: makeLocation(), b: makeLocation(), c: makeLocation() }

  /** Starts a process with the address `first`. `resolve` stands for its configuration. */
  start(name: string, { first = "a", link = new Link(), resolve = (location: string) => location } = {}) {
    const layer = Layer.provideMerge(
      Store.layer(link.layer(this.locations[first]!), { reportInterval: 0 }),
      Layer.mergeAll(
        Layer.succeed(Move.Locations, (location) => link.layer(this.locations[resolve(location)]!)),
        Layer.succeed(Sessions.Owner, name),
        Layer.succeed(Sessions.Lease, 2_000)
      )
    )
    return Effect.map(
      Layer.build(layer),
      (context) =>
        <A, E, R = Store>(self: Effect.Effect<A, E, R>) =>
          Effect.provideContext(self, context)
    )
  }

  move(from: string, to: string, { link = new Link(), ...options }: MoveOptions = {}) {
    return Move.run({
      from: link.layer(this.locations[from]!),
      to: link.layer(this.locations[to]!),
      name: to,
      ...options
    })
  }

  cancel(from: string, to: string) {
    return Move.cancel({ from: new Link().layer(this.locations[from]!), to: new Link().layer(this.locations[to]!) })
  }

  /** Runs a mover from a to b until a phase begins. It then hangs as if it had died, until the test calls `wake`. */
  stopAt(phase: Move.Progress["phase"]) {
    return Effect.gen({ self: this }, function* () {
      const [reached, woken] = [Deferred.makeUnsafe<void>(), Latch.makeUnsafe()]
      const stop = Effect.andThen(Deferred.succeed(reached, undefined), woken.await)
      const fiber = yield* Effect.forkScoped(
        this.move("a", "b", { onProgress: (now) => (now.phase === phase ? stop : Effect.void) })
      )
      yield* Effect.raceFirst(Deferred.await(reached), Fiber.join(fiber))
      return { fiber, wake: Effect.andThen(woken.open, Fiber.join(fiber)) }
    })
  }

  /** Returns each key of a location with its version. */
  cellsOf(location: string) {
    return Effect.map(this.locations[location]!.read({ keys: [], ranges: [allKeys] }), ({ ranges }) =>
      ranges[0]!.map(({ cell, key }) => [key, cell.version])
    )
  }
}
