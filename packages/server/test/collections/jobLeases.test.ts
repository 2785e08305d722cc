/** Tests job handlers in a typed client: results that the Schema refuses, and the client's session on a slow link. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it } from "vitest"
import { DJobs, Store } from "@weft/domain"
import { Grace, OutageLog } from "@weft/domain/internal/client"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Sim } from "@weft/domain/testing/Sim"
import * as Client from "../../src/Client.ts"
import { makeSessions } from "../../src/client/ClientSession.ts"
import * as Collections from "../../src/Collections.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { run } from "../support/served.ts"

const collections = { refunds: DJobs.make("refunds", { value: Schema.Int, result: Schema.Int }) }
const { refunds } = Collections.remote(collections)

it("a client's `process` fails if the result of its handler is refused, unless the job was postponed", () =>
  run(
    Effect.gen(function* () {
      const served = StoreServer.layerWith(collections, { port: 0 })
      const { address } = Context.get(
        yield* Layer.build(Layer.provide(served, Store.layer(MemoryBackend.layer()))),
        SocketServer
      )
      yield* Effect.gen(function* () {
        yield* refunds.addMany([3, 5].map((value) => ({ value, maxAttempts: 1 })))
        const error = yield* Effect.flip(refunds.process((cents) => Effect.succeed(cents / 2)))
        expect(error).toMatchObject({ reason: { _tag: "InvalidInput" } })
        expect(yield* refunds.process((cents, run) => Effect.as(run.postpone("1 day"), cents / 2))).toBe(2.5)
        expect(yield* refunds.counts).toMatchObject({ dead: 1, delayed: 1, active: 0 })
      }).pipe(Effect.provide(Client.layer(collections, `weft://127.0.0.1:${"port" in address ? address.port : 0}`)))
    })
  ))

it("a client keeps its session while each call takes most of a lease, and loses it within a lease of silence", () => {
  const sim = new Sim()
  let callMillis = 7_000
  const responseTo = (tag: string) => (tag.endsWith("open") ? { version: 1, leaseMillis: 10_000 } : "open")
  const call = (tag: string) => Effect.delay(Effect.succeed(responseTo(tag)), callMillis)
  return Effect.gen(function* () {
    const log = new OutageLog({ label: "the server", probe: Effect.void, fork: Effect.runFork })
    const grace = new Grace({ graceMillis: 5_000, clock: yield* Effect.clockWith(Effect.succeed), log })
    const session = yield* (yield* makeSessions({ call, grace, retry: Schedule.spaced(100) })).session()
    // Without a request, the session would close.
    session.requests.next()
    yield* session.run(Effect.sleep("2 minutes"))
    callMillis = 60_000
    const since = sim.elapsedMillis
    yield* Effect.flip(session.lost)
    expect(sim.elapsedMillis - since).toBeLessThanOrEqual(10_001)
  }).pipe(Effect.scoped, (self) => sim.run(self))
})
