/**
 * A job that `send` has not delivered yet waits in the sender's outbox. Migrations, exports and drops of its queue must
 * include it. In simulated time.
 */
import { assert, it } from "vitest"
import { Effect, Schema, Stream } from "effect"
import { Archive, DJobs, DQueue, Migrations, Store } from "../../src/index.ts"
import * as InspectJobs from "../../src/admin/inspect/jobs.ts"
import { keysOf, Servers, simulate } from "./support.ts"

const target = keysOf(2)[1]!

const setUp = () => {
  const servers = new Servers()
  const Shards = servers.partitions(2)
  const inSource = <A, E>(self: Effect.Effect<A, E, Store>) => Effect.provide(self, Store.layer(servers.layer("0")))
  /** A process sends jobs, and ends before they can arrive. */
  const leave = <A>(jobs: DJobs.DJobs<A>, values: ReadonlyArray<A>) =>
    Effect.gen(function* () {
      servers.down.add("1")
      yield* Effect.provide(
        Effect.forEach(values, (value) => Shards.send(jobs, target, value)),
        Shards.at(0)
      )
    }).pipe(Effect.provide(Shards.layer), Effect.ensuring(Effect.sync(() => servers.down.clear())))
  const work = <A>(jobs: DJobs.DJobs<A>) => {
    const ran: Array<A> = []
    const worker = Shards.worker(jobs, (value) => Effect.sync(() => void ran.push(value)))
    return Effect.provide(Effect.as(Effect.timeoutOption(worker, "12 seconds"), ran), Shards.layer)
  }
  return { inSource, leave, work, outbox: Effect.map(inSource(InspectJobs.sample("jobs")), ({ sent }) => sent) }
}

const before = DJobs.make("jobs", { value: Schema.String })
const after = DJobs.make("jobs", { value: Schema.Int })
const toNumber = Migrations.migration(Schema.String, Number)
const migrating = DJobs.make("jobs", { value: Schema.Int, migrations: [toNumber] })

it("migrate rewrites a job in an outbox, so that the next release needs no migration", () =>
  simulate(
    Effect.gen(function* () {
      const { inSource, leave, work } = setUp()
      yield* leave(before, ["7"])
      assert.strictEqual((yield* Effect.flip(inSource(Migrations.migrate(after)))).reason._tag, "SchemaMismatch")
      assert.strictEqual((yield* inSource(Migrations.migrate(migrating))).rewritten, 1)
      assert.deepStrictEqual(yield* work(after), [7])
    })
  ))

it("an undecodable job in an outbox fails check and migrate, blocks no other job, and can be removed", () =>
  simulate(
    Effect.gen(function* () {
      const { inSource, leave, outbox, work } = setUp()
      yield* leave(before, ["1", "seven", "2"])
      const errors = (yield* inSource(Migrations.check([migrating]))).filter(({ severity }) => severity === "error")
      assert.deepStrictEqual(yield* work(migrating), [1, 2])
      const { id } = (yield* outbox)[0]!
      assert.include(errors[0]!.message, id)
      assert.include((yield* Effect.flip(inSource(Migrations.migrate(migrating)))).message, id)
      assert.isTrue(yield* inSource(migrating.remove(id)))
      assert.deepStrictEqual(yield* outbox, [])
      yield* inSource(Migrations.migrate(migrating))
    })
  ))

it("an old worker skips more than a batch of a newer release's jobs, and delivers the jobs after them", () =>
  simulate(
    Effect.gen(function* () {
      const { leave, work } = setUp()
      const old = DJobs.make("jobs", { value: Schema.Struct({ n: Schema.Int }) })
      const newer = DJobs.make("jobs", {
        value: Schema.Struct({ n: Schema.Int, note: Schema.optionalKey(Schema.String) })
      })
      yield* leave(
        newer,
        Array.from({ length: 270 }, (_, n) => ({ n, note: "new" }))
      )
      yield* leave(old, [{ n: -1 }])
      assert.deepStrictEqual(yield* work(old), [{ n: -1 }])
      assert.strictEqual((yield* work(newer)).filter(({ note }) => note === "new").length, 270)
    })
  ))

it("an old release delivers the job that it has sent, although it had read its value from a newer one", () =>
  simulate(
    Effect.gen(function* () {
      const Shards = new Servers().partitions(2)
      const Old = Schema.Struct({ n: Schema.Int })
      const New = Schema.Struct({ ...Old.fields, note: Schema.optionalKey(Schema.String) })
      const queue = DQueue.make("queue", { value: Old, partitionBy: "local" })
      const jobs = DJobs.make("jobs", { value: Old })
      const ran: Array<unknown> = []
      yield* Effect.gen(function* () {
        const newer = DQueue.make("queue", { value: New, partitionBy: "local" })
        const sent = Effect.flatMap(queue.take, (value) => Shards.send(jobs, target, value))
        yield* Effect.provide(Effect.andThen(newer.offer({ n: 1, note: "new" }), sent), Shards.at(0))
        const worker = Shards.worker(jobs, (value) => Effect.sync(() => void ran.push(value)))
        yield* Effect.timeoutOption(worker, "12 seconds")
      }).pipe(Effect.provide(Shards.layer))
      assert.deepStrictEqual(ran, [{ n: 1 }])
    })
  ))

it("an export has the jobs of an outbox, and a drop removes them", () =>
  simulate(
    Effect.gen(function* () {
      const { inSource, leave, outbox, work } = setUp()
      yield* leave(after, [7])
      const lines = yield* inSource(Stream.runCollect(Archive.export([after])))
      yield* inSource(Migrations.drop(after))
      assert.deepStrictEqual(yield* outbox, [])
      yield* inSource(Stream.runDrain(Archive.import([after], Stream.fromIterable(lines))))
      assert.deepStrictEqual(yield* work(after), [7])
    })
  ))
