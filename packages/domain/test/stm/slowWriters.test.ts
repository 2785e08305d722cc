/**
 * A slow or large writer (in the process `mine`) competes with frequent short writers (in `theirs`). It must commit by
 * getting priority, and block only the writers of what it has read, for at most `maxPriorityTime`.
 */
import { Array, Clock, Effect, Fiber, Schedule, Schema, type Scope } from "effect"
import { describe, expect, it } from "vitest"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { DJobs, DMap, Lock, Store, Tx } from "../../src/index.ts"
import { openProcess, remote } from "../support/FarStore.ts"
import { Sim } from "../../testing/Sim.ts"

const mapOf = (name: string) => DMap.make(name, { key: Schema.Int, value: Schema.Int })
const [stock, prices, log] = [mapOf("stock"), mapOf("prices"), mapOf("log")]
const mails = DJobs.make("mails", { value: Schema.Int })
const maxPriorityTime = 4_000

const add = (map: typeof stock, key: number, millis: number) =>
  Tx.transact(
    Effect.flatMap(map.get(key), (n) => Effect.delay(map.set(key, n._tag === "Some" ? n.value + 1 : 1), millis))
  )

for (const processes of [1, 2]) {
  const setUp = Effect.gen(function* () {
    const server = MemoryBackend.make()
    const mine = yield* openProcess(remote(server), { maxPriorityTime })
    const theirs = processes === 1 ? mine : yield* openProcess(remote(server), { maxPriorityTime })
    yield* mine.run(stock.setMany(Array.makeBy(600, (key) => [key, 0])))
    /** Repeats an effect in the other process. `longest` is the time of its slowest run. */
    const repeat = Effect.fnUntraced(function* (effect: Effect.Effect<unknown, unknown, Store>) {
      const times = { longest: 0 }
      const timed = Effect.gen(function* () {
        const start = yield* Clock.currentTimeMillis
        yield* effect
        times.longest = Math.max(times.longest, (yield* Clock.currentTimeMillis) - start)
      })
      yield* Effect.forkScoped(theirs.run(Effect.forever(Effect.delay(timed, 100))))
      return times
    })
    return { mine, theirs, repeat }
  })
  const test = (
    name: string,
    body: (kit: Effect.Success<typeof setUp>) => Generator<Effect.Effect<any, any, Scope.Scope>, void, never>
  ) =>
    it(name, () => new Sim({ seed: 1 }).run(Effect.scoped(Effect.flatMap(setUp, (kit) => Effect.gen(() => body(kit))))))

  describe(`in ${processes} process(es)`, () => {
    test("a body of 3 s commits within four attempts despite short writers of its key", function* ({ mine, repeat }) {
      yield* repeat(add(stock, 0, 0))
      const { number } = yield* mine.run(Tx.transact(Effect.andThen(add(stock, 0, 3_000), Tx.attempt)))
      expect(number).toBeLessThanOrEqual(4)
    })

    test("a body that outlasts maxPriorityTime fails, and blocks others only that long", function* ({ mine, repeat }) {
      const sales = yield* repeat(add(stock, 0, 0))
      const error = yield* Effect.flip(mine.run(Tx.transact(Effect.andThen(log.set(1, 1), add(stock, 0, 6_000)))))
      expect(error.reason).toMatchObject({ _tag: "LimitExceeded", limit: "maxPriorityTime", max: maxPriorityTime })
      expect(error.message).toContain("raise maxPriorityTime")
      expect(yield* mine.run(log.has(1))).toBe(false)
      expect(Math.round(sales.longest / 1_000) * 1_000).toBe(maxPriorityTime)
    })

    const reads = {
      many: () => Array.range(0, 599),
      varying: (attempt: number) => [attempt]
    }
    for (const [kind, keysOf] of Object.entries(reads))
      test(`a writer with ${kind} reads delays only writers of that collection`, function* ({ mine, repeat, theirs }) {
        yield* repeat(stock.setMany(Array.makeBy(10, (key) => [key, 1])))
        yield* Effect.forkScoped(theirs.run(mails.process(() => Effect.void)))
        const bystanders = yield* Effect.forEach(
          [
            add(prices, 0, 0),
            log.set(2, 2),
            Lock.write("/other").withLock(Effect.void),
            Effect.flatMap(mails.add(1, { keepResult: "1 minute" }), mails.awaitResult)
          ],
          repeat
        )
        const body = Effect.gen(function* () {
          const { number } = yield* Tx.attempt
          yield* stock.getMany(keysOf(number))
          yield* Effect.all([log.set(1, 1), mails.add(2), Effect.sleep(1_500)])
          return number
        })
        expect(yield* mine.run(Lock.write("/mine").withLock(Tx.transact(body)))).toBeLessThanOrEqual(4)
        yield* Effect.sleep(200)
        expect(bystanders.map(({ longest }) => longest < 500)).toEqual([true, true, true, true])
      })

    test("two writers can have priority at the same time on different keys", function* ({ mine, repeat }) {
      const setting = log.get(0)
      yield* Effect.all([repeat(add(stock, 0, 0)), repeat(add(prices, 0, 0))])
      const slow = yield* Effect.forkScoped(mine.run(Tx.transact(Effect.andThen(setting, add(stock, 0, 3_500)))))
      while (!mine.engine.localPriority.isInUse) yield* Effect.sleep(100)
      yield* mine.run(Tx.transact(Effect.andThen(setting, add(prices, 0, 200))))
      expect(slow.pollUnsafe()).toBeUndefined()
      yield* Fiber.join(slow)
    })

    test("slow writers of one key all commit, although they queue beyond maxPriorityTime", function* (kit) {
      yield* kit.repeat(add(stock, 0, 0))
      const writers = [kit.mine, kit.theirs, kit.mine, kit.theirs].map(({ run }) => run(add(stock, 0, 3_000)))
      yield* Effect.all(writers, { concurrency: "unbounded" })
    })

    test("a short writer delayed by another's priority does not count as slow", function* ({ mine, theirs }) {
      const change = Store.runLocked(Effect.delay(stock.set(0, 0), 1_000))
      const starts: Array<number> = []
      const body = Effect.gen(function* () {
        starts.push(yield* Clock.currentTimeMillis)
        yield* add(stock, 0, 0)
        if (starts.length > 2) return
        yield* Effect.forkScoped(Tx.outside(theirs.run(change)))
        // This commit shows the process that there is a priority.
        yield* Effect.all([Effect.sleep(20), Tx.outside(Effect.forkScoped(log.set(1, 1))), Effect.sleep(20)])
      })
      yield* mine.run(Tx.transact(body))
      expect(starts.at(-1)! - starts.at(-2)!).toBeLessThan(1_200)
    })

    test("a writer gets priority, but blocks nobody during its Schedule's delays", function* ({ mine, repeat }) {
      const sales = yield* repeat(add(stock, 0, 0))
      const starts: Array<number> = []
      const body = Effect.andThen(
        Effect.map(Clock.currentTimeMillis, (now) => starts.push(now)),
        add(stock, 0, 300)
      )
      yield* mine.run(Tx.transactWith(body, { retry: Schedule.spaced(2_000).pipe(Schedule.upTo({ times: 3 })) }))
      expect(starts.at(-1)! - starts.at(-2)!).toBeGreaterThanOrEqual(2_300)
      yield* Effect.sleep(200)
      expect(sales.longest).toBeLessThan(1_000)
    })

    test("priority ends before the effects of onCommit run", function* ({ mine, repeat }) {
      const sales = yield* repeat(add(stock, 0, 0))
      yield* mine.run(Store.runLocked(Effect.andThen(log.set(1, 1), Tx.onCommit(Effect.sleep(3_000)))))
      yield* Effect.sleep(200)
      expect(sales.longest).toBeLessThan(500)
    })
  })
}
