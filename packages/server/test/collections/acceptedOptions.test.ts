/**
 * The check for unknown options must have no false positives. Correct programs pass other objects in that position,
 * such as the run that a handler gets as its second argument, or an instance of a class.
 */
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { describe, expect, it } from "vitest"
import * as RedisBackend from "@weft/backends/RedisBackend"
import { DJobs, DQueue, DSet, Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "../../src/Client.ts"
import type { Remote } from "../../src/client/Remote.ts"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { layerOf, serveApi } from "../support/clients.ts"
import { run } from "../support/served.ts"

const value = Schema.String
const Booking = Schema.Struct({ range: Schema.Struct({ nights: Schema.Int }) })
const local = {
  jobs: DJobs.make("jobs", { value }),
  bookings: DJobs.make("bookings", { value: Booking }),
  set: DSet.make("set", { value }),
  queue: DQueue.make("queue", { value }),
  book: ServerFunction.make("book", {
    payload: Booking.fields,
    success: Schema.Int,
    run: ({ range }) => Effect.succeed(range.nights)
  })
}
const remote = Collections.remote(local)

const served = <E>(test: Effect.Effect<void, E, Remote | Store>) => {
  const backend = MemoryBackend.make()
  const client = Effect.map(serveApi(local, backend), ({ port }) => Client.layer(local, `ws://127.0.0.1:${port}`))
  return test.pipe(Effect.provide([Layer.unwrap(client), Store.layer(layerOf(backend))]), run)
}

describe.each([
  ["local handles", local],
  // The handles differ only in the service that they need, and `served` provides both.
  ["remote handles", remote as unknown as typeof local]
])("%s", (_, { bookings, jobs, queue, set }) => {
  it("`offer` and `add` can be passed directly as the handler of `process`", () =>
    Effect.gen(function* () {
      yield* jobs.add("a")
      yield* jobs.process(queue.offer)
      yield* queue.process(set.add)
      expect(yield* set.values()).toEqual(["a"])
    }).pipe(served))

  it("a remote function can be a handler", () =>
    Effect.gen(function* () {
      const booking = { range: { nights: 2 } }
      yield* bookings.add(booking)
      expect(yield* remote.book(booking)).toBe(2)
      expect(yield* bookings.process(remote.book)).toBe(2)
    }).pipe(served))

  it("`jobs.add` is refused as a handler, because it would take the run's id as an option", () =>
    Effect.gen(function* () {
      yield* jobs.add("a")
      // @ts-expect-error The compiler refuses it, too.
      expect((yield* Effect.flip(jobs.process(jobs.add))).message).toContain("no option")
    }).pipe(served))

  it("options can be an instance of a class", () =>
    Effect.gen(function* () {
      class Window extends Schema.Class<Window>("Window")({ limit: Schema.Int }) {}
      class Tagged extends Data.TaggedClass("Tagged")<{ readonly limit: number }> {}
      yield* set.addMany(["a", "b"])
      expect(yield* set.values(new Window({ limit: 1 }))).toEqual(["a"])
      expect(yield* set.values(new Tagged({ limit: 1 }))).toEqual(["a"])
    }).pipe(served))

  it("`controls` can be spread into `setLimits`", () =>
    Effect.gen(function* () {
      yield* jobs.setLimits({ maxActive: 3 })
      for (const target of [jobs, jobs.group("a")]) {
        yield* target.hold("1 hour")
        const before = yield* target.controls
        yield* target.setLimits({ ...before, rateLimit: { max: 1, per: 1000 } })
        expect(yield* target.controls).toEqual({ ...before, rateLimit: { max: 1, perMillis: 1000 } })
      }
    }).pipe(served))
})

it("`offer` can be passed directly as `onDead`", () =>
  Effect.gen(function* () {
    const jobs = DJobs.make("failing", { value, retry: Schedule.recurs(0), onDead: local.queue.offer })
    yield* jobs.add("a")
    yield* Effect.forkChild(jobs.worker(Effect.fail))
    expect(yield* local.queue.take).toBe("a")
  }).pipe(Effect.provide(Store.layerMemory), run))

it("MemoryBackend accepts the complete limits of another store, but not `recentMillis` alone", () => {
  const { limits } = MemoryBackend.make({ limits: { logRetention: "1 hour" } }).capabilities
  expect(MemoryBackend.make({ limits }).capabilities.limits).toEqual(limits)
  expect(() => MemoryBackend.make({ limits: { recentMillis: 5 } as {} })).toThrow("no option `limits.recentMillis`")
})

it("Redis takes Node's TLS options, but not a misspelled one", async () => {
  // The URL is checked after the options, so nothing connects.
  const open = (tls: {}) => run(Layer.build(RedisBackend.layer({ url: "rediss://", tls })))
  await expect(open({ passphrase: "secret", minVersion: "TLSv1.3" })).rejects.toThrow("URL")
  await expect(open({ pasphrase: "secret" })).rejects.toThrow("no option `tls.pasphrase`")
})
