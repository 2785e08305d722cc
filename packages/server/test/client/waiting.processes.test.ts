/** Takes and lock requests that wait at a served store while its process is killed and started again. */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import * as References from "effect/References"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { DCounter, Store } from "@weft/domain"
import * as Lock from "@weft/domain/Lock"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import { until } from "@weft/domain/test/until"
import { isFullScale } from "@weft/domain/testing/scale"
import { generousMillis, withLongLease } from "@weft/domain/test/timeouts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { directory, weftServe } from "../support/serveProcess.ts"

const total = DCounter.make("total")
const space = StoreTupleSpace.make("jobs", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })
const tree = Lock.make("tree")

const requests = Effect.map(tree.status, (all) => all.filter(({ path }) => path.length > 0))

it(
  "waiting takes and lock requests are served in order, and once each, across server restarts",
  { timeout: 600_000 },
  () =>
    Effect.gen(function* () {
      const store = `file:${yield* directory}/desk.weft`
      let server = yield* weftServe(store)
      yield* Effect.addFinalizer(() => Effect.sync(() => server.process.kill("SIGKILL")))
      const { port } = server
      const connect = Layer.build(
        Layer.fresh(Store.layer(RemoteStore.layer({ url: `weft://127.0.0.1:${port}`, timeout: generousMillis })))
      )
      const clients = yield* Effect.all([connect, connect, connect])
      const on = (client: number) => Effect.provideContext(clients[client % clients.length]! as Context.Context<Store>)

      let acknowledged = 0
      let isOver = false
      const load = Effect.whileLoop({
        while: () => !isOver,
        body: () => total.increment,
        step: () => void acknowledged++
      })
      yield* Effect.addFinalizer(() => Effect.sync(() => void (isOver = true)))
      const work = yield* Effect.forkChild(
        Effect.all([on(0)(load), on(1)(load), on(2)(load)], { concurrency: "unbounded", discard: true })
      )

      const waiters = Array.from({ length: 6 }, (_, i) => i)
      for (let kill = 0; kill < (isFullScale ? 30 : 1); kill++) {
        const served: Array<number> = []
        const taken: Array<readonly [taker: number, tuple: number]> = []
        const release = yield* Latch.make()
        const holder = yield* Effect.forkChild(on(0)(tree.write("/a").withLock(release.await)))
        yield* on(0)(until(requests, ({ length }) => length === 1))
        const fibers: Array<Fiber.Fiber<unknown, unknown>> = []
        for (const i of waiters) {
          fibers.push(
            yield* Effect.forkChild(on(i)(tree.write("/a").withLock(Effect.sync(() => void served.push(i))))),
            yield* Effect.forkChild(
              on(i)(Effect.map(space.take(["job", any]), ([, tuple]) => void taken.push([i, tuple])))
            )
          )
          yield* on(i)(
            Effect.andThen(
              until(requests, ({ length }) => length === i + 2),
              until(space.interests, ({ length }) => length === i + 1)
            )
          )
        }
        server.process.kill("SIGKILL")
        // The first tuple is put out while the server is away.
        const put = yield* Effect.forkChild(on(1)(Effect.forEach(waiters, (i) => space.out(["job", i]))))
        server = yield* weftServe(store, port)
        yield* release.open
        yield* Fiber.joinAll([holder, put, ...fibers])
        expect(served).toEqual(waiters)
        expect(taken.toSorted(([a], [b]) => a - b)).toEqual(waiters.map((i) => [i, i]))
        expect(yield* on(0)(space.count([any, any]))).toBe(0)
      }
      isOver = true
      yield* Fiber.join(work)
      expect(yield* on(0)(total.get)).toBe(acknowledged)
    }).pipe(
      // A busy machine may take longer than the default lease to start the server again.
      withLongLease,
      Effect.provideService(References.MinimumLogLevel, "None"),
      Effect.scoped,
      Effect.runPromise
    )
)
