/** Clients of several servers, while one is silent or has lost its store. All waits pass in simulated time. */
import * as net from "node:net"
import * as Clock from "effect/Clock"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import * as RaftBackend from "@weft/backends/RaftBackend"
import { DRef, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import * as MemoryBackend from "@weft/domain/MemoryBackend"
import * as Sessions from "@weft/domain/internal/Sessions"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { run, serve } from "../support/served.ts"

const note = DRef.make("note", { value: Schema.String, initial: "" })

/** Runs a test while time passes in small steps. Sockets of this process deliver their bytes between two steps. */
const simulated = <A, E>(test: Effect.Effect<A, E, Scope.Scope>) => {
  const turn = Effect.callback<void>((resume) => void setTimeout(() => resume(Effect.void), 1))
  const time = Effect.forever(Effect.andThen(turn, TestClock.adjust(10)))
  return run(Effect.provide(Effect.raceFirst(Effect.scoped(test), time), TestClock.layer()))
}

/** A way to a port. It can drop everything, or pass only `bytesPerStep` of the client's bytes at each `step`. */
const lineTo = Effect.fnUntraced(function* (port: number) {
  const line = { isSilent: false, bytesPerStep: Infinity, opened: 0, step: () => {} }
  const server = net.createServer({ noDelay: true }, (client) => {
    line.opened++
    const upstream = net.connect({ port, host: "127.0.0.1", noDelay: true })
    let kept = Buffer.alloc(0)
    const step = (line.step = () => {
      upstream.write(kept.subarray(0, line.bytesPerStep))
      kept = kept.subarray(line.bytesPerStep)
    })
    client.on("data", (bytes: Buffer) => {
      if (!line.isSilent) kept = Buffer.concat([kept, bytes])
      if (line.bytesPerStep === Infinity) step()
    })
    upstream.on("data", (bytes) => line.isSilent || client.write(bytes))
    client.on("error", () => {}).on("close", () => upstream.destroy())
    upstream.on("error", () => {}).on("close", () => client.destroy())
  })
  yield* Effect.addFinalizer(() => Effect.sync(() => server.close()))
  yield* Effect.callback<void>((resume) => void server.listen(0, "127.0.0.1", () => resume(Effect.void)))
  return Object.assign(line, { port: (server.address() as net.AddressInfo).port })
})

/** Two servers of one store. The first loses the store while `reachable` is closed. */
const twoServers = Effect.gen(function* () {
  const store = MemoryBackend.make()
  const reachable = Latch.makeUnsafe(true)
  const behindLatch: Backend["Service"] = {
    ...store,
    read: (request) => reachable.whenOpen(Effect.suspend(() => store.read(request))),
    commit: (requests) => reachable.whenOpen(Effect.suspend(() => store.commit(requests)))
  }
  const first = yield* lineTo(yield* serve({}, Layer.succeed(Backend, behindLatch)))
  const second = yield* lineTo(yield* serve({}, Layer.succeed(Backend, store)))
  return { first, second, reachable }
})

const clientOf = (lines: ReadonlyArray<{ readonly port: number }>, options: Partial<RemoteStore.Options> = {}) =>
  Layer.build(
    Store.layer(RemoteStore.layer({ url: `weft://${lines.map(({ port }) => `127.0.0.1:${port}`).join()}`, ...options }))
  )

const write = (client: Context.Context<Store>, text = "x") => Effect.provideContext(note.set(text), client)

it.for(["silent", "without its store"])("old and new clients leave a server that is %s, each time", (fault) =>
  simulated(
    Effect.gen(function* () {
      const { first, reachable, second } = yield* twoServers
      for (let round = 0; round < 2; round++) {
        const openedBefore = second.opened
        const old = yield* clientOf([first, second])
        const session = yield* Effect.provideContext(Sessions.make(), old)
        expect(second.opened).toBe(openedBefore)
        if (fault === "silent") first.isSilent = true
        else reachable.closeUnsafe()
        const began = yield* Clock.currentTimeMillis
        yield* Effect.all([write(old), Effect.flatMap(clientOf([first, second]), write)], { concurrency: 2 })
        expect((yield* Clock.currentTimeMillis) - began).toBeLessThan(2 * timeoutsOf().failoverMillis)
        expect(session.isLost()).toBe(false)
        first.isSilent = false
        reachable.openUnsafe()
        yield* Effect.sleep("1 second")
      }
    })
  )
)

it("a client with one server keeps its connection and waits, and is told why if its time is over", () =>
  simulated(
    Effect.gen(function* () {
      const { first, reachable } = yield* twoServers
      const patient = yield* clientOf([first])
      const hasty = yield* clientOf([first], { timeout: "1 second" })
      reachable.closeUnsafe()
      yield* Effect.sleep("2 seconds")
      const writing = yield* Effect.forkChild(write(patient))
      expect((yield* Effect.flip(write(hasty))).reason).toMatchObject({
        _tag: "Unavailable",
        message: expect.stringContaining("The store of the server has not answered")
      })
      reachable.openUnsafe()
      yield* Fiber.join(writing)
      expect(first.opened).toBe(2)
    })
  ))

it("a long commit on a slow line is no silence", () =>
  simulated(
    Effect.gen(function* () {
      const { first, second } = yield* twoServers
      const client = yield* clientOf([first, second])
      first.bytesPerStep = 2_500
      yield* Effect.forkScoped(
        Effect.forever(
          Effect.delay(
            Effect.sync(() => first.step()),
            100
          )
        )
      )
      yield* write(client, "x".repeat(100_000))
      expect([first.opened, second.opened]).toEqual([1, 0])
    })
  ))

it("clients derive their lease from the failover time of the store, and refuse one that is too short", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serve({}, Layer.orDie(RaftBackend.layer({ id: "a", failoverMillis: 8_000 })))
      const client = yield* clientOf([{ port }])
      expect((yield* Effect.provideContext(Sessions.make(), client)).leaseMillis).toBe(40_000)
      const error = yield* Effect.flip(Effect.provideContext(Sessions.make({ lease: "10 seconds" }), client))
      expect(error.reason).toMatchObject({ _tag: "InvalidInput", message: expect.stringContaining("24000 ms") })
    })
  ))

it("settings that don't fit are refused", () =>
  run(
    Effect.gen(function* () {
      const errors = [
        yield* Effect.flip(serve({ failoverMillis: Number.NaN })),
        yield* Effect.flip(clientOf([{ port: 1 }], { failoverMillis: 0 })),
        yield* Effect.flip(RaftBackend.make({ id: "a", failoverMillis: 1_000, tickMillis: 100 }))
      ]
      expect(errors.map(({ reason }) => reason._tag)).toEqual(["InvalidInput", "InvalidInput", "InvalidInput"])
    })
  ))
