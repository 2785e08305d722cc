/** The calls and the received bytes of a process don't grow with the work of other processes. In simulated time. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import { expect, it } from "vitest"
import * as DMap from "../../src/data/collections/map/DMap.ts"
import * as DJobs from "../../src/work/jobs/DJobs.ts"
import * as Tx from "../../src/stm/Tx.ts"
import { Sim } from "../../testing/Sim.ts"
import { until } from "../support/until.ts"
import { farStore } from "./verify/support/farStore.ts"

const run = <A, E>(program: Effect.Effect<A, E, Scope.Scope>) =>
  new Sim({ seed: 1 }).run(Effect.orDie(Effect.scoped(program)))

const mapOf = (name: string) => DMap.make(name, { key: Schema.Int, value: Schema.Int })
const [own, other] = [mapOf("own"), mapOf("other")]
const mails = DJobs.make("mails", { value: Schema.Int })

/**
 * The calls and the bytes of a process that runs a live query, a worker and transactions on two maps, while `others`
 * processes write other maps.
 */
const trafficWith = (others: number) =>
  run(
    Effect.gen(function* () {
      const open = farStore()
      for (let i = 0; i < others; i++) {
        const write = Effect.andThen(mapOf(`map ${i}`).set(0, i), Effect.sleep(20))
        yield* Effect.forkScoped((yield* open()).run(Effect.forever(write)))
      }
      const { counts, run } = yield* open({ hasCache: true })
      yield* Effect.forkScoped(run(Stream.runDrain(Tx.live(other.get(7)))))
      yield* Effect.forkScoped(run(mails.worker(() => Effect.void)))
      const step = Effect.fnUntraced(function* (n: number) {
        yield* run(Tx.transact(Effect.flatMap(Effect.all([own.get(0), other.get(0)]), () => own.set(0, n))))
        yield* Effect.sleep(20)
      })
      for (let n = 0; n < 4; n++) yield* step(n)
      const before = { ...counts }
      for (let n = 0; n < 20; n++) yield* step(n)
      return { calls: counts.calls - before.calls, bytes: counts.bytes - before.bytes }
    })
  )

it("a process's calls and received bytes are the same whether 2 or 64 others write other collections", async () => {
  const [few, many] = [await trafficWith(2), await trafficWith(64)]
  expect([few.calls, many.calls]).toEqual([20, 20])
  expect(many.bytes).toBe(few.bytes)
})

const bytesPerJob = (workers: number) =>
  run(
    Effect.gen(function* () {
      const open = farStore()
      const all = yield* Effect.replicateEffect(open({ hasCache: true }), workers)
      yield* all[0]!.run(mails.addMany(Array.from({ length: 3400 }, (_, n) => ({ value: n }))))
      let ran = 0
      const work = mails.worker(() => Effect.sync(() => ran++), { concurrency: 16 })
      for (const { run } of all) yield* Effect.forkScoped(run(work))
      const after = (jobs: number) =>
        Effect.map(
          until(() => ran >= jobs, { pause: Effect.sleep(1) }),
          () => ({ ran, bytes: all.reduce((sum, { counts }) => sum + counts.bytes, 0) })
        )
      // By then all workers have opened their sessions.
      const [from, to] = [yield* after(2000), yield* after(3000)]
      return (to.bytes - from.bytes) / (to.ran - from.ran)
    })
  )

it("the bytes received per job are nearly the same with 16 worker processes as with one", async () => {
  expect(await bytesPerJob(16)).toBeLessThan(1.2 * (await bytesPerJob(1)))
})

it("all waiters wake even if they read more collections than the process has change streams", () =>
  run(
    Effect.gen(function* () {
      const open = farStore()
      const [reader, writer] = [yield* open({ hasCache: true }), yield* open()]
      const maps = Array.from({ length: 300 }, (_, i) => mapOf(`map ${i}`))
      const wait = (map: typeof own) => Tx.transact(Effect.flatMap(map.has(0), Tx.check))
      const waiters = yield* Effect.forkScoped(reader.run(Effect.forEach(maps, wait, { concurrency: "unbounded" })))
      yield* until(() => reader.stats.waits >= maps.length)
      for (const map of maps) yield* writer.run(map.set(0, 0))
      yield* Fiber.join(waiters)
    })
  ))
