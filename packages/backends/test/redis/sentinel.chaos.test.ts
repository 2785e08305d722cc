/** Failovers by Redis Sentinel. The test under load runs 2 failovers, or 20 with `WEFT_SCALE=full`. */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Logger, Schema, Stream } from "effect"
import { DJobs, DMap, DQueue, DRef, DTopic, Store, Tx } from "@weft/domain"
import * as Coordination from "@weft/domain/Coordination"
import { isFullScale } from "@weft/domain/testing/scale"
import * as RedisBackend from "../../src/RedisBackend.ts"
import { until, untilTrue } from "../services/kit.ts"
import { withRedis } from "../services/onRedis.ts"
import type { RedisServer } from "../services/redis.ts"
import { primaryName, type SentinelGroup, startGroup } from "../services/sentinel.ts"
import { ask, nextChange, open } from "./support.ts"

const failovers = isFullScale ? 20 : 2

const groupOf = (sentinels: number, downAfterMillis: number) =>
  Effect.acquireRelease(
    Effect.promise(() => startGroup(sentinels, downAfterMillis)),
    (group) => Effect.promise(() => group.remove())
  )

/**
 * Requests a failover until `old` is replaced. A Sentinel refuses before it has heard from the replica, and gives up
 * after a stall.
 */
const orderFailover = (old: RedisServer, { sentinels: [sentinel] }: SentinelGroup) =>
  until("a failover", async () => {
    const state = await sentinel!.ask("SENTINEL", "MASTER", primaryName)
    if (Number(/\nport\r\n.*\r\n(\d+)/.exec(state)![1]) !== old.port) return true
    if (!state.includes("failover_in_progress")) await sentinel!.ask("SENTINEL", "FAILOVER", primaryName)
    return undefined
  })

const scriptCalls = (server: RedisServer) =>
  Effect.map(ask(server, "INFO", "commandstats"), (info) => /cmdstat_evalsha:calls=(\d+)/.exec(info)![1])

/** Each fault takes the primary out of service, and returns a function that brings it back. */
const faults: ReadonlyArray<(primary: RedisServer, group: SentinelGroup) => Promise<() => unknown>> = [
  (primary) => primary.stop().then(() => () => primary.start()),
  (primary) => primary.pause().then(() => () => primary.resume()),
  (primary, group) => orderFailover(primary, group).then(() => () => {})
]

const mutex = Coordination.mutex("mutex")
const jobs = DJobs.make("jobs", { value: Schema.String })
const queue = DQueue.make("queue", { value: Schema.String, redeliverAfter: () => 0 })
/** The jobs and items that are not done. Each is added and removed by the same transactions as its entry here. */
const pending = DMap.make("pending", { key: Schema.String, value: Schema.Boolean })
/** Each message has the number of its predecessor in the store, so a reader can detect that its own history differs. */
const topic = DTopic.make("topic", { value: Schema.Struct({ n: Schema.Int, previous: Schema.Int }) })
const latest = DRef.make("latest", { value: Schema.Int, initial: 0 })

class Load {
  produced = 0
  readonly progress = { locks: 0, jobs: 0, items: 0 }
  /** The last message that was read. `breaks` counts the messages whose `previous` was not the last one read. */
  lastRead = 0
  breaks = 0
  readonly violations: Array<string> = []
  private position: DTopic.From = "start"

  readonly produce = Effect.suspend(() => {
    const n = ++this.produced
    return Tx.transact(
      Effect.gen(function* () {
        yield* Effect.all([jobs.add(`job ${n}`), queue.offer(`item ${n}`)])
        yield* Effect.all([pending.set(`job ${n}`, true), pending.set(`item ${n}`, true)])
        yield* topic.publish({ n, previous: yield* latest.get })
        yield* latest.set(n)
      })
    )
  })

  private hold(kind: keyof Load["progress"]) {
    return Effect.map(Effect.sleep(100), () => void this.progress[kind]++)
  }

  readonly lock = mutex.withLock(Effect.suspend(() => this.hold("locks")))

  readonly takeItem = queue.process((name) => Effect.andThen(this.hold("items"), pending.remove(name)))

  readonly runJobs = jobs.worker(
    (name, run) => Effect.andThen(this.hold("jobs"), Tx.transact(Effect.andThen(pending.remove(name), run.complete()))),
    { concurrency: 2 }
  )

  readonly read = Effect.suspend(() =>
    Stream.runForEach(topic.messages({ from: this.position }), ({ hasMissed, position, value }) =>
      Effect.sync(() => {
        if (value.previous !== this.lastRead) {
          this.breaks++
          if (!hasMissed) this.violations.push(`${value.n} follows ${value.previous}, not ${this.lastRead}`)
        }
        this.lastRead = value.n
        this.position = position
      })
    )
  )

  /** Waits until each kind of work has made progress. */
  readonly continues = Effect.suspend(() => {
    const [{ items, jobs, locks }, produced] = [{ ...this.progress }, this.produced]
    const { progress } = this
    const hasProgressed = () =>
      this.lastRead > produced && progress.locks > locks && progress.jobs > jobs && progress.items > items
    return untilTrue("progress", hasProgressed)
  })
}

/** Replaces the primary by a replica that lacks the last commits. */
const failOver = Effect.fnUntraced(function* (group: SentinelGroup, load: Load, round: number) {
  const old = yield* Effect.promise(() => group.whole())
  yield* load.continues
  yield* ask(old, "ACL", "SETUSER", "default", "-psync", "-sync")
  yield* ask(old, "CLIENT", "KILL", "TYPE", "replica")
  yield* load.continues
  const bringBack = yield* Effect.promise(() => faults[round % faults.length]!(old, group))
  const next = yield* Effect.promise(() => group.primary(old))
  // The old primary answers again, and does not know that it was replaced.
  yield* Effect.promise(async () => bringBack())
  yield* load.continues
  // The Sentinels would do that, too, after 8 seconds or more.
  yield* ask(old, "REPLICAOF", "127.0.0.1", next.port)
  yield* ask(old, "ACL", "SETUSER", "default", "+@all")
})

/** Takes the lock, and waits until no job or item is left. Returns the last message. */
const untilAllDone = Effect.gen(function* () {
  yield* mutex.withLock(Effect.void)
  const left = Effect.all({ pending: pending.size, jobs: jobs.counts, items: queue.size })
  const isDone = Effect.map(
    left,
    ({ items, jobs, pending }) => pending + items + jobs.active + jobs.dead + jobs.delayed + jobs.waiting === 0
  )
  const done = Tx.transact(Effect.flatMap(isDone, (isTrue) => (isTrue ? Effect.void : Tx.retry)))
  // A busy machine leaves a backlog, so this waits for as long as it shrinks.
  for (let before = Infinity, size = yield* pending.size; size < before; before = size, size = yield* pending.size) {
    yield* Effect.timeoutOption(done, "40 seconds")
  }
  const names = yield* pending.keys({ limit: 10 })
  const lists = yield* Effect.all([jobs.list("active"), jobs.list("delayed"), jobs.list("dead")])
  assert.isTrue(yield* isDone, JSON.stringify({ now: Date.now(), left: yield* left, names, lists }))
  return yield* latest.get
})

withRedis("Sentinel failovers", () => {
  it.live("a store leaves a replaced primary that still believes it is the primary", () =>
    Effect.gen(function* () {
      const group = yield* groupOf(1, 60_000)
      const old = yield* Effect.promise(() => group.primary())
      const client = yield* open({ url: group.url })
      // The replica may take over with no data at all. A client that has seen no commit has no gap then.
      yield* client.set("a", "0")
      const gap = yield* Effect.forkChild(nextChange(client, yield* client.version))
      // Now the Sentinel cannot make it a replica.
      yield* ask(old, "ACL", "SETUSER", "default", "-slaveof", "-replicaof")
      yield* Effect.promise(() => orderFailover(old, group))
      const next = yield* Effect.promise(() => group.primary(old))
      assert.strictEqual((yield* Fiber.join(gap))._tag, "Gap")
      const calls = yield* scriptCalls(old)
      yield* client.set("a", "1")
      assert.strictEqual(yield* (yield* open({ url: next.url })).get("a"), "1")
      assert.include(yield* ask(old, "INFO", "replication"), "role:master")
      assert.strictEqual(yield* scriptCalls(old), calls)
    })
  )

  it.live("without its Sentinels, a store continues only while no replica can have taken over", () =>
    Effect.gen(function* () {
      const group = yield* groupOf(1, 60_000)
      const [primary, replica] = group.servers
      const retrying = <A, E, R>(call: Effect.Effect<A, E, R>) => Effect.retry(call, { times: 10 })
      const client = yield* retrying(open({ url: group.url, outageTimeout: 5000 }))
      // Longer than any confirmation of the primary stays valid.
      const untilStale = Effect.sleep(3100)
      yield* Effect.promise(() => group.sentinels[0]!.stop())
      yield* untilStale
      yield* retrying(client.set("a", "1"))
      yield* ask(replica!, "REPLICAOF", "NO", "ONE")
      const isAlone = async () => (await primary!.ask("INFO", "replication")).includes("connected_slaves:0")
      yield* Effect.promise(() => until("a primary alone", async () => (await isAlone()) || undefined))
      yield* untilStale
      const calls = yield* scriptCalls(primary!)
      const { message } = yield* Effect.flip(client.set("a", "2"))
      assert.match(message, /^Unavailable: .*1 of the Sentinels must confirm the primary "main".*ECONNREFUSED/)
      assert.strictEqual(yield* scriptCalls(primary!), calls)
      yield* Effect.promise(() => group.sentinels[0]!.start())
      assert.strictEqual(yield* retrying(client.get("a")), "1")
    })
  )

  it.live(
    `${failovers} failovers that lose commits leave no lock, job or item stuck, and readers see hasMissed`,
    () =>
      Effect.gen(function* () {
        const group = yield* groupOf(3, 3000)
        const process = () => Layer.build(Store.layer(RedisBackend.layer({ url: group.url })))
        const [a, b, c] = yield* Effect.all([process(), process(), process()])
        const load = new Load()
        const repeat = (work: Effect.Effect<unknown, unknown, Store>, on: typeof a, pauseMillis = 10) =>
          Effect.forkChild(Effect.provide(Effect.forever(Effect.delay(Effect.ignore(work), pauseMillis)), on))
        const producer = yield* repeat(load.produce, c, 150)
        const lockers = [yield* repeat(load.lock, a), yield* repeat(load.lock, b)]
        for (const on of [a, b]) for (const work of [load.takeItem, load.runJobs]) yield* repeat(work, on)
        yield* repeat(load.read, a)

        for (let round = 0; round < failovers; round++) yield* failOver(group, load, round)

        // The processes keep running, so no lease expires and releases a stuck lock, job or item.
        yield* Fiber.interruptAll([producer, ...lockers])
        const last = yield* Effect.provide(untilAllDone, yield* process())
        yield* untilTrue("the last message", () => load.lastRead === last)
        assert.deepStrictEqual(load.violations, [])
        assert.isAtLeast(load.breaks, failovers, "each failover has lost a message that was read")
      }).pipe(Effect.provide(Logger.layer([]))),
    (5 + failovers) * 60_000
  )
})
