/** The clients of a server use the time of its store, or the server's own if the store has none. */
import { Clock, Effect, Layer } from "effect"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { followsStoreClock, hoursAhead } from "@weft/domain/test/internal/storeClockLaw"
import { wrongClock } from "@weft/domain/test/internal/wrongClock"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { proxy } from "../support/connection.ts"
import { run, serve } from "../support/served.ts"

const remote = (port: number) => RemoteStore.layer({ url: `weft://127.0.0.1:${port}` })

const serveAhead = (hours: number, backend: Layer.Layer<Backend> = MemoryBackend.layer()) =>
  Effect.updateService(serve({}, backend), Clock.Clock, (host) => wrongClock(host, () => hours * 3_600_000))

it("a client with a wrong clock uses the server's", () =>
  Effect.runPromise(Effect.scoped(Effect.flatMap(serve({}), (port) => followsStoreClock(remote(port))))))

it("a server passes on the time of a store that has a clock, and not its own", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serveAhead(5, Layer.orDie(remote(yield* serveAhead(2))))
      expect(yield* Effect.provide(hoursAhead, Store.layer(remote(port)))).toBe(2)
    })
  ))

it("after a failover, a client has the time of its new server", () =>
  run(
    Effect.gen(function* () {
      const shared = Layer.succeed(Backend, MemoryBackend.make())
      const ports = [yield* serveAhead(1, shared), yield* serveAhead(-2, shared)]
      const link = yield* proxy(() => ports[0]!)
      const ahead = Effect.provideContext(hoursAhead, yield* Layer.build(Store.layer(remote(link.port))))
      expect(yield* ahead).toBe(1)
      ports.shift()
      link.cut()
      // The job that is added during the failover still has the time of the first server.
      yield* ahead
      expect(yield* ahead).toBe(-2)
    })
  ))
