/**
 * Simulated processes that share a `Tenants` directory and its tenants. In a process, `Orgs` is the `Tenants` class,
 * `use` runs an effect in a tenant, and `seen` records which tenants it has opened. A process can be paused, cut off or
 * killed.
 */
import { Clock, type Context, type Duration, Effect, Exit, Latch, Layer, Logger, Scope, Stream } from "effect"
import { Backend } from "../../src/backend/Backend.ts"
import { unavailable } from "../../src/backend/errors.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { Store, Tenants } from "../../src/index.ts"
import { WakeUps } from "../../src/tenants/WakeUps.ts"
import { Sim } from "../../testing/Sim.ts"
import { remote, send } from "../support/FarStore.ts"
import { withoutReports } from "../support/withoutReports.ts"

export class Shared extends Store.named<Shared>()("shared") {}
export const wakeUps = new WakeUps("Tenants", Shared)
export const directory = "the directory"

export interface ProcessOptions {
  readonly layer?: (name: string) => Layer.Layer<never, unknown, Store>
  readonly maxWoken?: number
  readonly maxBusy?: number
  readonly idleTimeToLive?: Duration.Input
}

export class Fleet {
  /** The names of the stores that no process reaches. */
  readonly down = new Set<string>()
  /** The name of the store of each call. */
  readonly calls: Array<string> = []
  readonly logs: Array<string> = []
  private readonly servers = new Map<string, Backend["Service"]>()

  server(name: string): Backend["Service"] {
    if (!this.servers.has(name)) this.servers.set(name, MemoryBackend.make())
    return this.servers.get(name)!
  }

  /** Uses a store directly, bypassing `Tenants`. */
  directly(name: string) {
    return Effect.provide(Store.layer(Layer.succeed(Backend, this.server(name))))
  }

  readonly start = Effect.fnUntraced({ self: this }, function* (this: Fleet, options: ProcessOptions = {}) {
    const [runs, cutOff] = [Latch.makeUnsafe(true), new Set<string>()]
    const seen = { open: new Set<string>(), mostOpen: 0, openings: [] as Array<string> }
    const backend = (name: string) => {
      const reach = Effect.suspend(() => {
        this.calls.push(name)
        return this.down.has(name) || cutOff.has(name) ? Effect.fail(unavailable("It is down.")) : Effect.void
      })
      const there = Effect.all([Effect.sleep(1), runs.await, reach], { discard: true })
      const [server, route] = [this.server(name), { there, back: runs.await }]
      return Layer.succeed(Backend, {
        ...remote(server, route),
        raiseEpoch: (above) => send(() => server.raiseEpoch!(above), route),
        changes: (asked) => Stream.tap(server.changes(asked), () => runs.await)
      })
    }
    const noteOpen = (name: string) =>
      Effect.acquireRelease(
        Effect.sync(() => {
          seen.openings.push(name)
          seen.mostOpen = Math.max(seen.mostOpen, seen.open.add(name).size)
        }),
        () => Effect.sync(() => seen.open.delete(name))
      )
    const { layer } = options
    class Orgs extends Tenants.Service<Orgs>()("Tenants", {
      ...options,
      directory: Shared,
      backend,
      layer: layer && ((name) => Layer.provide(layer(name), Layer.effectDiscard(noteOpen(name))))
    }) {}
    const scope = yield* Scope.fork(yield* Effect.scope)
    const all = Layer.provideMerge(Orgs.layer, Shared.layer(backend(directory)))
    const context = yield* Layer.buildWithScope(all, scope)
    const run = <A, E>(self: Effect.Effect<A, E, any>) => Effect.provideContext(self, context as Context.Context<any>)
    const stop = Scope.close(scope, Exit.void)
    return {
      Orgs,
      seen,
      cutOff,
      run,
      stop,
      create: (...names: Array<string>) => run(Effect.forEach(names, Orgs.create)),
      use: <A, E>(name: string, self: Effect.Effect<A, E, any>) => run(Effect.provide(self, Orgs.get(name))),
      pause: (time: Duration.Input) => Effect.all([runs.close, Effect.sleep(time), runs.open]),
      // No call arrives any more. Closing only ends the timers.
      kill: Effect.andThen(runs.close, Effect.forkDetach(stop))
    }
  })
}

export type Process = Effect.Success<ReturnType<Fleet["start"]>>

export const seconds = Effect.map(Clock.currentTimeMillis, (millis) => millis / 1000)

export const simulate = (test: (fleet: Fleet) => Effect.Effect<unknown, unknown, Scope.Scope>, seed = 1) => {
  const fleet = new Fleet()
  const logger = Logger.make(({ message }) => void fleet.logs.push(String(message)))
  const program = test(fleet).pipe(Effect.scoped, withoutReports, Effect.provide(Logger.layer([logger])))
  return new Sim({ seed, idleIterations: 1 }).run(Effect.asVoid(program))
}
