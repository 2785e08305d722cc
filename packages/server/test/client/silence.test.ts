/** Connections on which little or nothing arrives: a long message over a slow link, and a server that is gone. */
import * as fs from "node:fs"
import * as net from "node:net"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import { Backend } from "@weft/domain/Backend"
import { Value } from "@weft/domain/core/values/Value"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { run, serve } from "../support/served.ts"

/** A proxy to a port. While it is slow, it buffers the server's responses until `pass` lets some bytes through. */
const slowLink = (port: number) =>
  Effect.acquireRelease(
    Effect.callback<{
      readonly server: net.Server
      readonly port: number
      readonly opened: () => number
      readonly slow: () => void
      readonly pass: (bytes: number) => number
    }>((resume) => {
      let opened = 0
      let isSlow = false
      let kept = Buffer.alloc(0)
      let last: net.Socket | undefined
      const server = net.createServer((client) => {
        opened++
        last = client
        kept = Buffer.alloc(0)
        const upstream = net.connect(port, "127.0.0.1")
        upstream.on("data", (bytes: Buffer) => {
          if (isSlow) kept = Buffer.concat([kept, bytes])
          else client.write(bytes)
        })
        client.on("data", (bytes) => upstream.write(bytes))
        for (const [one, other] of [
          [client, upstream],
          [upstream, client]
        ] as const)
          one.on("error", () => {}).on("close", () => other.destroy())
      })
      const pass = (bytes: number) => {
        last?.write(kept.subarray(0, bytes))
        kept = kept.subarray(bytes)
        return kept.length
      }
      server.listen(0, "127.0.0.1", () =>
        resume(
          Effect.succeed({
            server,
            port: (server.address() as net.AddressInfo).port,
            opened: () => opened,
            slow: () => void (isSlow = true),
            pass
          })
        )
      )
    }),
    ({ server }) => Effect.sync(() => server.close())
  )

const pause = TestClock.withLive(Effect.sleep("20 millis"))

it("a long response arrives, however slow the link is, and a silent connection is replaced", () =>
  run(
    Effect.gen(function* () {
      const link = yield* slowLink(yield* TestClock.withLive(serve({})))
      const program = Effect.gen(function* () {
        const { commit, read } = yield* Backend
        // A longer value would be sent in chunks.
        const value = new Value(new Uint8Array(60_000))
        const write = { _tag: "Set", key: "a", value } as const
        const id = { client: "s", sequence: 1 }
        const request = { id, resolvedBelow: 0, base: 0, atMillis: 0, reads: [], ranges: [], writes: [write] }
        expect(yield* commit([request])).toMatchObject([{ _tag: "Committed" }])
        link.slow()
        const reading = yield* Effect.forkChild(read({ keys: ["a"], ranges: [] }))
        while (link.pass(0) < 60_000) yield* pause
        while (link.pass(10_000) > 0) {
          yield* pause
          yield* TestClock.adjust("1500 millis")
        }
        expect((yield* Fiber.join(reading)).cells[0]?.value.size).toBe(60_000)
        expect(link.opened()).toBe(1)
        while (link.opened() === 1) {
          yield* TestClock.adjust("5 seconds")
          yield* pause
        }
      })
      const url = `weft://127.0.0.1:${link.port}`
      const opening = yield* Effect.forkScoped(Layer.build(RemoteStore.layer({ url, timeout: "10 minutes" })))
      // A second handshake begins after two seconds, so each step advances the clock by much less.
      while (opening.pollUnsafe() === undefined) yield* Effect.andThen(pause, TestClock.adjust("5 millis"))
      yield* Effect.provideContext(program, yield* Fiber.join(opening))
    }).pipe(Effect.provide(TestClock.layer()))
  ))

it.runIf(fs.existsSync("/proc/net/tcp"))("a server enables TCP keep-alive, to detect dead clients", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serve({})
      const socket = yield* Effect.acquireRelease(
        Effect.sync(() => net.connect(port, "127.0.0.1")),
        (socket) => Effect.sync(() => socket.destroy())
      )
      // Linux shows the timer of each connection. 02 is the one of `keepAlive`.
      const hex = port.toString(16).toUpperCase().padStart(4, "0")
      const timer = new RegExp(`^ *\\d+: 0100007F:${hex} [0-9A-F]+:[0-9A-F]+ 01 \\S+ (\\d\\d):`, "m")
      while (timer.exec(fs.readFileSync("/proc/net/tcp", "utf8"))?.[1] !== "02") yield* Effect.sleep("5 millis")
      expect(socket.destroyed).toBe(false)
    })
  )
)
