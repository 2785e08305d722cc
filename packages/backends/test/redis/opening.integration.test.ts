/** A process that is interrupted while it opens its Redis store must not wait for an unresponsive server. */
import { once } from "node:events"
import { type AddressInfo, connect, createServer, type Socket } from "node:net"
import { it } from "@effect/vitest"
import { Effect, Fiber } from "effect"
import * as RedisBackend from "../../src/RedisBackend.ts"
import { withRedis } from "../services/onRedis.ts"
import { serverOf } from "./support.ts"

withRedis("the opening of a store", () =>
  it.live("can be interrupted on a silent server, and closes a connection that succeeds later", () =>
    Effect.gen(function* () {
      const server = yield* serverOf()
      const silent = createServer().listen(0, "127.0.0.1")
      yield* Effect.addFinalizer(() => Effect.sync(() => silent.close()))
      yield* Effect.promise(() => once(silent, "listening"))
      const url = `redis://127.0.0.1:${(silent.address() as AddressInfo).port}`
      const opening = yield* Effect.forkChild(Effect.scoped(RedisBackend.make({ url, responseTimeout: 3_600_000 })))
      const socket = yield* Effect.callback<Socket>((resume) => {
        silent.once("connection", (first) => resume(Effect.succeed(first)))
      })
      const closed = new Promise((resolve) => void socket.on("error", resolve).on("close", resolve))
      yield* Fiber.interrupt(opening)
      socket.pipe(connect(server.port, "127.0.0.1").on("error", () => {})).pipe(socket)
      yield* Effect.promise(() => closed)
    })
  )
)
