/**
 * A Redis store whose server has reached `maxmemory` refuses new data, but can be drained. Small writes that draining
 * needs, such as sessions and state changes of jobs, use a bounded reserve (`reserveBytes`).
 */
import { assert, it } from "@effect/vitest"
import { Clock, Deferred, Effect, Fiber, Option, Schedule, Schema } from "effect"
import { TestClock } from "effect/testing"
import { DJobs, DMap, DQueue, Migrations, Store, Tx } from "@weft/domain"
import { rollUpReports, InspectHistory } from "@weft/domain/internal"
import { maxMoveBytes, reserveBytes } from "../../src/internal/redis/lua/luaFull.ts"
import * as RedisBackend from "../../src/RedisBackend.ts"
import { value } from "../file/support.ts"
import { withRedis } from "../services/onRedis.ts"
import { ask, nextChange, open, serverOf } from "./support.ts"

const queue = DQueue.make("queue", { value: Schema.String })
const jobs = DJobs.make("jobs", { value: Schema.String })
const map = DMap.make("map", { key: Schema.String, value: Schema.String })
const outOfMemory = /^Unavailable: .*out of memory.*Nothing was written/s

withRedis("a full Redis server", () => {
  for (const policy of ["noeviction", "volatile-lru"])
    it.live(`accepts deletions, which free memory (${policy})`, () =>
      Effect.gen(function* () {
        const { url } = yield* serverOf({ maxmemory: "8mb", "maxmemory-policy": policy })
        const text = "x".repeat(50_000)
        yield* Effect.gen(function* () {
          yield* map.set("a", text)
          yield* jobs.add(text, { id: "a" })
          let offered = 0
          const offer = Effect.map(queue.offer(text), () => offered++)
          assert.match((yield* Effect.flip(Effect.repeat(offer, { times: 1000 }))).message, outOfMemory)
          yield* map.remove("a")
          yield* jobs.remove("a")
          while (Option.isSome(yield* queue.poll)) offered--
          assert.strictEqual(offered, 0)
          yield* map.set("b", text.repeat(10))
        }).pipe(Effect.provide(Store.layer(RedisBackend.layer({ url }))))
      })
    )

  it.live("lets a new process remove entries of a map with a total, and drop collections of any size", () =>
    Effect.gen(function* () {
      const server = yield* serverOf()
      const inProcess = <A, E>(work: Effect.Effect<A, E, Store>) =>
        Effect.provide(work, Store.layer(RedisBackend.layer({ url: server.url })))
      const byValue = { key: Schema.String, of: (text: string) => [text] }
      const orders = DMap.indexed("orders", { key: Schema.Int, value: Schema.String, totals: { byValue } })
      const ids = Array.from({ length: 1000 }, (_, id) => id)
      yield* inProcess(Effect.all([orders.setMany(ids.map((id) => [id, `${id}`])), queue.offer("a"), queue.take]))
      yield* ask(server, "CONFIG", "SET", "maxmemory", 1)
      yield* inProcess(
        Effect.gen(function* () {
          yield* orders.remove(0)
          yield* orders.removeMany(ids.slice(0, 800))
          assert.strictEqual(yield* orders.size, 200)
          for (const name of ["orders", "queue"]) assert.isTrue((yield* Migrations.drop(name)).existed)
          assert.match((yield* Effect.flip(orders.set(1, "a"))).message, outOfMemory)
        })
      )
    })
  )

  it.live("lets a process read what its refused producers were about to change", () =>
    Effect.gen(function* () {
      const server = yield* serverOf()
      yield* Effect.gen(function* () {
        yield* queue.offer("a")
        yield* ask(server, "CONFIG", "SET", "maxmemory", 1)
        for (let i = 0; i < 10; i++) {
          const [error, size] = yield* Effect.all([Effect.flip(queue.offer("b")), queue.size], { concurrency: 2 })
          assert.match(error.message, outOfMemory)
          assert.strictEqual(size, 1)
        }
      }).pipe(Effect.provide(Store.layer(RedisBackend.layer({ url: server.url }))))
    })
  )

  it.live("refuses metrics reports, which would use up the reserve that sessions need", () =>
    Effect.gen(function* () {
      const server = yield* serverOf()
      const inProcess = <A, E>(work: Effect.Effect<A, E, Store>) =>
        Effect.provide(work, Store.layer(RedisBackend.layer({ url: server.url }), { reportInterval: 10 }))
      // The store stays open until the report has its outcome, which is one more batch.
      const report = Effect.fnUntraced(function* (label: string) {
        const { groupCommit, stats } = (yield* Store).engine
        yield* Tx.transactWith(Effect.void, { label })
        const hasEnded = Effect.sync(() => stats.batches > 0 && groupCommit!.openCount === 0)
        yield* Effect.repeat(hasEnded, { until: Boolean, schedule: Schedule.spaced(5) })
      })
      yield* inProcess(map.set("a", "text"))
      yield* ask(server, "CONFIG", "SET", "maxmemory", 1)
      yield* inProcess(report("while full"))
      yield* ask(server, "CONFIG", "SET", "maxmemory", 0)
      const { steps } = yield* inProcess(
        Effect.gen(function* () {
          yield* report("later")
          yield* rollUpReports((yield* Store).engine)
          return yield* InspectHistory.reader()("hour")
        })
      )
      assert.deepStrictEqual(
        steps.flat().map(({ name }) => name),
        ["later"]
      )
    })
  )

  it.live("lets a new process in a new epoch process jobs and items, while it refuses producers", () =>
    Effect.gen(function* () {
      const server = yield* serverOf()
      const inProcess = <A, E>(work: Effect.Effect<A, E, Store>) =>
        Effect.provide(work, Store.layer(RedisBackend.layer({ url: server.url })))
      const names = Array.from({ length: 10 }, (_, i) => `${i}`)
      yield* inProcess(Effect.forEach(names, (name) => Effect.andThen(jobs.add(name), queue.offer(name))))
      yield* ask(server, "CONFIG", "SET", "maxmemory", 1)
      yield* ask(server, "DEBUG", "CHANGE-REPL-ID")
      const done: Array<string> = []
      const note = (name: string) => Effect.sync(() => void done.push(name))
      yield* inProcess(
        Effect.gen(function* () {
          const workers = [jobs.process(note), queue.process(note)].map((one) => Effect.repeat(one, { times: 9 }))
          const working = yield* Effect.forkChild(Effect.all(workers, { concurrency: 2 }))
          const producers = [jobs.add("more"), queue.offer("more"), queue.offer("more"), map.set("a", "more")]
          const errors = yield* Effect.forEach(producers, (one) => Effect.flip(Effect.asVoid(one)), { concurrency: 4 })
          for (const { message } of errors) assert.match(message, outOfMemory)
          yield* Fiber.join(working)
          assert.strictEqual(yield* queue.size, 0)
          assert.deepInclude(yield* jobs.counts, { waiting: 0, active: 0 })
        })
      )
      assert.sameMembers(done, [...names, ...names])
    })
  )

  it.live("starts due jobs of many groups, even behind a schedule whose job is too large to write", () =>
    Effect.gen(function* () {
      const server = yield* serverOf()
      yield* Effect.gen(function* () {
        const count = 256
        const at = Date.now() + 3_600_000
        const clock = yield* TestClock.make()
        const inGroups = Array.from({ length: count }, (_, i) => ({ value: "", at, group: `${i}`.padEnd(200) }))
        yield* Effect.gen(function* () {
          yield* clock.setTime(at - 10)
          yield* jobs.repeat("large", "1 day", "x".repeat(2 * maxMoveBytes), { start: at - 2 })
          yield* jobs.addMany(inGroups)
          yield* ask(server, "CONFIG", "SET", "maxmemory", 1)
          yield* clock.setTime(at)
          const isDone = Deferred.makeUnsafe<void>()
          let done = 0
          const handler = () => (++done < count ? Effect.void : Deferred.succeed(isDone, undefined))
          yield* Effect.raceFirst(jobs.worker(handler, { concurrency: 16, grace: 0 }), Deferred.await(isDone))
        }).pipe(Effect.provideService(Clock.Clock, clock))
      }).pipe(Effect.provide(Store.layer(RedisBackend.layer({ url: server.url }))))
    })
  )

  it.live("commits a deletion in a batch with a refused request, and streams get a Gap for the trimmed log", () =>
    Effect.gen(function* () {
      const server = yield* serverOf()
      const client = yield* open({ url: server.url })
      const from = yield* client.version
      yield* client.set("old", "1")
      yield* ask(server, "CONFIG", "SET", "maxmemory", 1)
      const replies = yield* client.store.commit([
        client.request(from, [{ _tag: "Set", key: "new", value: value("1") }]),
        client.request(from, [{ _tag: "Delete", key: "old" }])
      ])
      assert.deepStrictEqual(
        replies.map(({ _tag }) => _tag),
        ["Conflict", "Committed"]
      )
      assert.deepStrictEqual([yield* client.get("new"), yield* client.get("old")], [undefined, undefined])
      assert.deepInclude(yield* nextChange(client, from), { _tag: "Gap", reason: "trimmed" })
    })
  )

  it.live("grows by no more than its reserve", () =>
    Effect.gen(function* () {
      const server = yield* serverOf()
      const client = yield* open({ url: server.url })
      const keys = Array.from({ length: 2 * (reserveBytes / maxMoveBytes) }, (_, i) => `k${i}`)
      yield* client.commit(...keys.map((key) => ({ _tag: "Set" as const, key, value: value("1") })))
      yield* ask(server, "CONFIG", "SET", "maxmemory", 1)
      const move = (key: string, bytes: number) =>
        Effect.isSuccess(
          client.commit({ _tag: "Delete", key }, { _tag: "Set", key: `${key}'`, value: value("x".repeat(bytes)) })
        )
      assert.isFalse(yield* move("k0", maxMoveBytes + 100))
      const moved = yield* Effect.forEach(keys, (key) => move(key, maxMoveBytes - 100))
      assert.strictEqual(moved.filter(Boolean).length, reserveBytes / maxMoveBytes)
    })
  )
})
