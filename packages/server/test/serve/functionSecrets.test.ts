/** The secrets in a library's error reach neither the caller of a server function, nor the server's log. */
import { inspect } from "node:util"
import { Context, Effect, Layer, Logger, References, Schema } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import { Client, Collections, ServerFunction } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"

const secret = "made-up-5c1e07"
const thrown = { message: "Unavailable", status: 503, config: { headers: { "X-Shop": secret } } }

class Declined extends Schema.TaggedError<Declined>()("Declined", { cause: Schema.Defect() }) {}

const api = {
  decline: ServerFunction.make("decline", { payload: {}, error: Declined, run: () => new Declined({ cause: thrown }) }),
  crash: ServerFunction.make("crash", { payload: {}, run: () => Effect.die(thrown) })
}
const remote = Collections.remote(api)

it("keeps the secret out of a function's error, its stored outcome and the log", async () => {
  const logged: Array<unknown> = []
  const decline = Effect.flip(remote.decline({}, { idempotencyKey: "once" }))
  const [first, stored, defect] = await Effect.gen(function* () {
    const server = yield* Layer.build(Layer.provide(StoreServer.layerWith(api, { port: 0 }), Store.layerMemory))
    const client = Client.layer(api, `weft://${Context.get(server, SocketServer).address}`)
    return yield* Effect.provide(Effect.all([decline, decline, Effect.exit(remote.crash({}))]), client)
  }).pipe(
    Effect.scoped,
    Effect.provide(Logger.layer([Logger.make(({ cause, message }) => void logged.push(message, cause))])),
    Effect.provideService(References.MinimumLogLevel, "Debug"),
    Effect.runPromise
  )
  expect([first, stored]).toMatchObject([{ cause: { message: "Unavailable" } }, { cause: { message: "Unavailable" } }])
  expect(inspect(logged, { depth: null })).toContain("503")
  expect(inspect([first, stored, defect, logged], { depth: null })).not.toContain(secret)
})
