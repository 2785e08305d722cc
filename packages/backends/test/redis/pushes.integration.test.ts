/**
 * Redis pushes commits to change streams by pub/sub. Tests to which channels a process subscribes, and that a stream
 * misses no commit if pushes are lost.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Queue, Schema, Stream } from "effect"
import { createClient } from "redis"
import { DJobs } from "@weft/domain"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { longLeaseStore } from "@weft/domain/test/timeouts"
import { until } from "@weft/domain/test/until"
import { keysOf } from "../../src/internal/redis/keys.ts"
import { nameOf } from "../../src/internal/redis/Pushes.ts"
import * as RedisBackend from "../../src/RedisBackend.ts"
import { withRedis } from "../services/onRedis.ts"
import { addressOf, ask, type Client, follow, open as openClient, serverOf } from "./support.ts"

const jobs = DJobs.make("mails", { value: Schema.Int })

const scenario = Effect.fnUntraced(function* (channels: "allchannels" | "resetchannels") {
  const server = yield* serverOf()
  yield* ask(server, "ACL", "SETUSER", "default", channels)
  const url = `redis://127.0.0.1:${server.port}`
  // With settings of its own, each store has connections of its own, like a process.
  let responseTimeout = 3000
  const open = Effect.suspend(() =>
    Layer.build(longLeaseStore(RedisBackend.layer({ url, responseTimeout: responseTimeout++ })))
  )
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

withRedis("pushed changes", () => {
  it.live(
    "an active worker subscribes to neither all commits nor its whole queue, and jobs still run after a disconnect",
    () =>
      Effect.scoped(
        Effect.gen(function* () {
          const { done, producer, run, server } = yield* scenario("allchannels")
          // Each worker subscribes to its own channel, and to the channel of the scheduler's role.
          const untilSettled = until(
            ask(server, "CLIENT", "LIST"),
            (clients) => clients.match(/ sub=([3-9]|\d\d)/g)?.length === 4
          )
          const wide = ["", encode(["mails"])].map(
            (channel) => keysOf("default")[1]! + nameOf({ channel, detail: "keys" })
          )
          yield* untilSettled
          for (let n = 0; n < 10; n++) yield* run(n)
          yield* ask(server, "CLIENT", "KILL", "TYPE", "pubsub")
          for (let n = 0; n < 10; n++) yield* run(n)
          yield* untilSettled
          // Long handlers are notified of a cancel on the channels that they have.
          for (let n = 0; n < 4; n++) yield* run(-1)
          yield* Effect.sleep(200)
          yield* untilSettled
          for (const { id } of yield* Effect.provideContext(jobs.list("active"), producer)) {
            yield* Effect.provideContext(jobs.cancel(id), producer)
            assert.strictEqual(yield* Queue.take(done), -1)
          }
          // The workers began parked, and a parked worker follows the whole queue. A subscription outlasts its last
          // stream.
          yield* until(ask(server, "PUBSUB", "CHANNELS"), (channels) => wide.every((name) => !channels.includes(name)))
        })
      ),
    120_000
  )

  it.live(
    "workers run jobs even if their ACL user has no pub/sub access",
    () =>
      Effect.scoped(
        Effect.flatMap(scenario("resetchannels"), ({ run }) => Effect.forEach([1, 2, 3], run, { discard: true }))
      ),
    120_000
  )

  const mails = encode(["mails"])

  const changesOf = ({ store }: Client, start: string, from: number) =>
    store.changes({ from, ranges: [{ start, end: prefixEnd(start) }], values: false })

  /** Follows a collection. The returned effect waits for the keys of the next commit. */
  const keysFrom = Effect.fnUntraced(function* (reader: Client, start: string, from: number) {
    const commits = yield* changesOf(reader, start, from).pipe(
      Stream.filter((change) => change._tag !== "Progress"),
      Stream.toQueue({ capacity: "unbounded" })
    )
    return Effect.map(Queue.take(commits), (change) => change._tag === "Commit" && change.changes.map(({ key }) => key))
  })

  /** Follows the mails, and waits until the stream gets pushes. */
  const following = Effect.fnUntraced(function* (reader: Client, writer: Client) {
    const next = yield* keysFrom(reader, mails, yield* reader.version)
    yield* writer.set(mails, "")
    assert.deepStrictEqual(yield* next, [mails])
    return next
  })

  it.live("a new subscription gets commits after an earlier one was cancelled before its confirmation", () =>
    Effect.gen(function* () {
      const server = yield* serverOf()
      const users = encode(["users"])
      const options = { url: server.url, responseTimeout: 120_000 }
      const [reader, writer] = [yield* openClient(options), yield* openClient(options)]
      yield* Effect.asVoid(following(reader, writer))
      const from = yield* reader.version
      yield* Effect.promise(() => server.pause())
      const givenUp = yield* Effect.forkChild(Stream.runDrain(changesOf(reader, users, from)))
      yield* Effect.andThen(Effect.sleep(10), Fiber.interrupt(givenUp))
      // A subscription outlasts its last stream by a second.
      yield* Effect.sleep(1100)
      const next = yield* keysFrom(reader, users, from)
      yield* Effect.sleep(10)
      server.resume()
      yield* writer.set(`${users}1`, "")
      assert.deepStrictEqual(yield* next, [`${users}1`])
      // This commit arrives as two messages, and the message for `users` is the second.
      yield* writer.commit(...[mails, `${users}2`].map((key) => ({ _tag: "Add" as const, key: `${key}n`, delta: 1 })))
      yield* writer.set(`${users}3`, "")
      assert.deepStrictEqual(yield* next, [`${users}2n`])
    })
  )

  it.live("a store gets no pushes of a store with the same name in another database", () =>
    Effect.gen(function* () {
      const url = `redis://127.0.0.1:${(yield* serverOf()).port}`
      const [other, own] = [yield* openClient({ url }), yield* openClient({ url: `${url}/1` })]
      const byClient = yield* openClient({ client: createClient({ url: `${url}/1` }) })
      const next = yield* following(own, byClient)
      yield* other.store.raiseEpoch!(yield* other.version)
      yield* other.set(`${mails}other`, "")
      yield* byClient.set(`${mails}own`, "")
      assert.deepStrictEqual(yield* next, [`${mails}own`])
    })
  )

  it.live.each(["resetchannels", "-publish", "-pubsub"])(
    "a stream does not skip the unpublished commit of an ACL user with %s",
    (rule) =>
      Effect.gen(function* () {
        const server = yield* serverOf()
        yield* ask(server, "ACL", "SETUSER", "limited", "on", ">secret", "allkeys", "allcommands", "allchannels", rule)
        const [reader, writer] = [yield* openClient({ url: server.url }), yield* openClient({ url: server.url })]
        const limited = yield* openClient({ url: server.url.replace("//", "//limited:secret@") })
        const next = yield* following(reader, writer)
        yield* limited.set(`${mails}1`, "")
        yield* writer.set(`${mails}2`, "")
        assert.deepStrictEqual([yield* next, yield* next], [[`${mails}1`], [`${mails}2`]])
        // No later push reveals this commit.
        yield* limited.set(`${mails}3`, "")
        assert.deepStrictEqual(yield* next, [`${mails}3`])
      })
  )

  it.live("a stream misses nothing if its pub/sub connection stays on the old primary after a failover", () =>
    Effect.gen(function* () {
      const [first, second] = [yield* serverOf(), yield* serverOf()]
      for (const each of [first, second]) yield* ask(each, "CONFIG", "SET", "repl-diskless-sync-delay", 0)
      const limits = { recentCommits: 40 }
      let primary = first
      const reader = yield* openClient({ url: yield* addressOf(() => primary), limits })
      const next = yield* following(reader, yield* openClient({ url: first.url, limits }))
      yield* follow(second, first)
      yield* ask(second, "REPLICAOF", "NO", "ONE")
      primary = second
      yield* ask(first, "CLIENT", "KILL", "TYPE", "normal")
      yield* follow(first, second)
      const writer = yield* openClient({ url: second.url, limits })
      assert.isFalse(yield* next, "a gap")
      yield* writer.set(`${mails}1`, "")
      assert.deepStrictEqual(yield* next, [`${mails}1`])
      // The primary counts no subscriber on its replica, but the replica gets the version after each quarter of the log.
      yield* writer.set(`${mails}2`, "")
      for (let i = 0; i < 10; i++) yield* writer.set("other", `${i}`)
      yield* writer.set(`${mails}3`, "")
      assert.deepStrictEqual(yield* next, [`${mails}2`])
    })
  )
})
