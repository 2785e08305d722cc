/** Sends malformed messages to a port, in random order from a printed seed. */
import * as net from "node:net"
import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import * as Effect from "effect/Effect"
import { expect } from "vitest"
import * as Prng from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { introduce } from "../../src/protocol/connection/handshake.ts"

const count = isFullScale ? 100_000 : 100
const seed = Prng.chooseSeed()

export const prng: Prng.Prng = new Prng.Prng(seed)

/** Up to `max` random bytes. */
export const random = (max: number): Uint8Array =>
  Uint8Array.from({ length: prng.between(1, max) }, () => prng.below(256))

/** Sends a message, ends the connection, and waits until the server has closed it, too. */
const send = (port: number, bytes: Uint8Array, as: "unauthenticated" | "client") =>
  Effect.callback<void>((resume) => {
    const socket = net.connect(port, "127.0.0.1")
    const begin = as === "client" ? Effect.ignore(introduce(socket, undefined)) : Effect.void
    socket.on("error", () => {}).on("close", () => resume(Effect.void))
    socket.once("connect", () =>
      Effect.runFork(
        Effect.andThen(
          begin,
          Effect.sync(() => socket.end(bytes).resume())
        )
      )
    )
  })

/** Bytes in use, without garbage. */
export const memory = (): number => {
  setFlagsFromString("--expose-gc")
  runInNewContext("gc")()
  const { arrayBuffers, heapUsed } = process.memoryUsage()
  return heapUsed + arrayBuffers
}

/** Attacks a port: 100 times, or 100,000 times with `WEFT_SCALE=full`. The server must not leak memory. */
export const attack = (port: number, make: () => Uint8Array, as: "unauthenticated" | "client" = "unauthenticated") =>
  Effect.gen(function* () {
    const times = (n: number) =>
      Effect.forEach(Array.from({ length: n }), () => send(port, make(), as), { concurrency: 8, discard: true })
    yield* times(count / 10)
    const before = memory()
    yield* times(count)
    expect(memory() - before).toBeLessThan(20_000_000)
  }).pipe(
    Effect.tapCause(() =>
      Effect.sync(() => process.stderr.write(`replay: WEFT_SEED=${seed} npx vitest run packages/server/test\n`))
    )
  )
