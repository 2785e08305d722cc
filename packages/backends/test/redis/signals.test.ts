/** Idle job workers on Redis wait for signals, not for all commits. */
import { assert, it } from "@effect/vitest"
import { Effect, Layer, Queue, Schema, Stream } from "effect"
import { createClient } from "redis"
import { DJobs, Store } from "@weft/domain"
import { channelOf, signalPart } from "@weft/domain/core/keys/Signals"
import * as RedisBackend from "../../src/RedisBackend.ts"
import { ask, open as openClient, serverOf } from "./support.ts"

const jobs = DJobs.make("mails", { value: Schema.Int })

const scenario = Effect.fnUntraced(function* (channels: "allchannels" | "resetchannels") {
  const server = yield* serverOf()
  yield* ask(server, "ACL", "SETUSER", "default", channels)
  const url = `redis://127.0.0.1:${server.port}`
  // With settings of its own, each store has connections of its own, like a process.
  let replyMillis = 3000
  const open = Effect.suspend(() => Layer.build(Store.layer(RedisBackend.layer({ url, replyMillis: replyMillis++ }))))
  const done = yield* Queue.unbounded<number>()
  const untilCancelled = (n: number) =>
    Effect.onInterrupt(Effect.andThen(Queue.offer(done, n), Effect.never), () => Queue.offer(done, n))
  for (let i = 0; i < 4; i++) {
    const work = jobs.worker((n) => (n < 0 ? untilCancelled(n) : Queue.offer(done, n)), { concurrency: 2 })
    yield* Effect.forkScoped(Effect.provideContext(work, yield* open))
  }
  const producer = yield* open
  const run = (n: number) =>
    Effect.map(Effect.andThen(Effect.provideContext(jobs.add(n), producer), Queue.take(done)), (ran) =>
      assert.strictEqual(ran, n)
    )
  return { server, run, producer, done }
})

it.live(
  "of four idle workers only one follows all commits, and jobs run also after their connections were cut",
  () =>
    Effect.scoped(
      Effect.gen(function* () {
        const { done, producer, run, server } = yield* scenario("allchannels")
        // Each worker has a channel of its own. One follows all commits, and the other three watch its role.
        const untilSettled = Effect.repeat(Effect.delay(ask(server, "CLIENT", "LIST"), 50), {
          until: (clients) => clients.match(/ sub=[^0]/g)?.join("") === " sub=2".repeat(4)
        })
        yield* untilSettled
        for (let n = 0; n < 10; n++) yield* run(n)
        yield* ask(server, "CLIENT", "KILL", "TYPE", "pubsub")
        for (let n = 0; n < 10; n++) yield* run(n)
        yield* untilSettled
        // Long handlers hear a cancel on the channels that they have.
        for (let n = 0; n < 4; n++) yield* run(-1)
        yield* Effect.sleep(200)
        yield* untilSettled
        for (const { id } of yield* Effect.provideContext(jobs.list("active"), producer)) {
          yield* Effect.provideContext(jobs.cancel(id), producer)
          assert.strictEqual(yield* Queue.take(done), -1)
        }
      })
    ),
  120_000
)

it.live(
  "workers of a user without channels run jobs, too",
  () =>
    Effect.scoped(
      Effect.flatMap(scenario("resetchannels"), ({ run }) => Effect.forEach([1, 2, 3], run, { discard: true }))
    ),
  120_000
)

it.live(
  "a store hears no signal of one with the same name in another database",
  () =>
    Effect.scoped(
      Effect.gen(function* () {
        const url = `redis://127.0.0.1:${(yield* serverOf()).port}`
        const [other, own] = [yield* openClient({ url }), yield* openClient({ url: `${url}/1` })]
        const byClient = yield* openClient({ client: createClient({ url: `${url}/1` }) })
        const signal = signalPart("mails")
        const heard = yield* Queue.unbounded<unknown>()
        const signals = own.store.signals!(channelOf(signal)!, 0)
        yield* Effect.forkScoped(Stream.runForEach(signals, ({ keys }) => Queue.offer(heard, keys)))
        // The first one comes when it has subscribed.
        assert.strictEqual(yield* Queue.take(heard), "unknown")
        yield* other.store.raiseEpoch!(yield* other.version)
        yield* other.set(`other${signal}`, "")
        // A read of the version may overtake a push, and take its place.
        const write = Effect.andThen(byClient.set(`own${signal}`, ""), Queue.take(heard))
        assert.deepStrictEqual(yield* Effect.repeat(write, { while: (keys) => keys === "unknown" }), [`own${signal}`])
      })
    ),
  120_000
)
