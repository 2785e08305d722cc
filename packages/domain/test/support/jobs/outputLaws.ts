/** Tests for results, errors and checkpoints whose Schemas change. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import { exportText, importText, inNewStore } from "../collections/archiveLaws.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { expectRefusal } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const Cents = Schema.Struct({ cents: Schema.Int })
const Price = Schema.Struct({ cents: Schema.Int, currency: Schema.String })
const inEuros = (cents: number) => ({ cents, currency: "EUR" })
const toPrice = [Migrations.migration(Cents, ({ cents }) => inEuros(cents))]

type Options = Omit<DJobs.MakeOptions<typeof Schema.Int, any, Store, any, any>, "value">

const make = (name: string, options?: Options) =>
  DJobs.make(name, { value: ofKind(Schema.Int), retry: Schedule.spaced(0), ...options })

type Jobs = ReturnType<typeof make>

const findings = (jobs: Jobs) =>
  Effect.map(Migrations.check([jobs]), (all) => all.map(({ message, severity }) => `${severity} ${message}`).join())

const migrate = (jobs: Jobs) => Effect.map(TestClock.withLive(Migrations.migrate(jobs)), ({ rewritten }) => rewritten)

const resultsOf = (jobs: Jobs, parent: DJobs.JobRef) =>
  Effect.map(jobs.childrenOf(parent), (all) => all.map(({ result }) => Option.getOrUndefined(result)))

export const outputLaws: ReadonlyArray<Law> = [
  {
    name: "`check` finds an old result that only a parent in another queue keeps, and `migrate` converts it",
    run: Effect.gen(function* () {
      const older = make("law-charges", { result: Cents, keepCompleted: 0 })
      const newer = make("law-charges", { result: Price, keepCompleted: 0 })
      const migrating = make("law-charges", { result: Price, keepCompleted: 0, resultMigrations: toPrice })
      const [fees, receipts] = [make("law-fees", { result: Cents }), make("law-receipts")]
      const children = [...(yield* Effect.forEach([100, 200], older.add)).map(older.ref), fees.ref(yield* fees.add(5))]
      const parent = receipts.ref(yield* receipts.add(0, { children }))
      assert.equal(yield* findings(newer), "")
      for (const jobs of [older, fees]) yield* jobs.process((cents) => Effect.succeed({ cents }))
      assert.match(yield* findings(newer), /^error The `result` of "law-charges".*currency.*resultMigrations/s)
      yield* expectRefusal(migrate(newer), "Undecodable", /1 of its values.*law-receipts/s)
      // The queue continues, and only the old result is unreadable.
      yield* newer.process((cents) => Effect.succeed(inEuros(cents)))
      yield* expectRefusal(newer.childrenOf(parent), "Undecodable", /resultMigrations/)
      assert.equal(yield* findings(migrating), "")
      const finish = Effect.gen(function* () {
        assert.deepEqual(yield* resultsOf(migrating, parent), [100, 200].map(inEuros))
        assert.equal(yield* migrate(migrating), 1)
        assert.deepEqual(yield* resultsOf(newer, parent), [100, 200].map(inEuros))
        assert.deepEqual(yield* resultsOf(fees, parent), [{ cents: 5 }])
        assert.equal(yield* findings(newer), "")
      })
      const all = [migrating, fees, receipts]
      const text = yield* exportText(all)
      // In this store the new Schema comes first, so the import gives both schemas other numbers.
      const begin = Effect.andThen(
        newer.add(1),
        newer.process((cents) => Effect.succeed(inEuros(cents)))
      )
      yield* inNewStore(Effect.all([begin, importText(all, text, true), finish]))
      yield* finish
    })
  },
  {
    name: "`migrate` converts kept results, outcomes, errors and checkpoints, and fences off their old Schemas",
    run: Effect.gen(function* () {
      const older = make("law-reports", { result: Cents, error: Cents, checkpoint: Cents })
      const schemas = { result: Price, error: Price, checkpoint: Price }
      const newer = make("law-reports", schemas)
      const migrations = { resultMigrations: toPrice, errorMigrations: toPrice, checkpointMigrations: toPrice }
      const migrating = make("law-reports", { ...schemas, ...migrations })
      const forgetful = make("law-reports", { result: Cents, keepCompleted: 0 })
      for (const [jobs, id] of [
        [older, "kept"],
        [older, "kept"],
        [forgetful, "gone"]
      ] as const) {
        yield* jobs.add(1, { id, keepResult: "1 hour" })
        yield* jobs.process((cents) => Effect.succeed({ cents }))
      }
      yield* older.add(2, { id: "failed" })
      yield* Effect.flip(
        older.process((cents, run) => Effect.andThen(run.saveCheckpoint({ cents }), Effect.fail({ cents })))
      )
      assert.match(yield* findings(newer), /^error The `result`.*,error The `error`.*,error The `checkpoint`/s)
      const read = (jobs: Jobs) =>
        Effect.all([
          jobs.awaitResult("kept"),
          jobs.awaitResult("gone"),
          Effect.map(jobs.failures("failed"), ([first]) => Option.getOrThrow(first!.error))
        ])
      assert.deepEqual(yield* read(migrating), [1, 1, 2].map(inEuros))
      assert.equal(yield* migrate(migrating), 5)
      assert.deepEqual(yield* read(newer), [1, 1, 2].map(inEuros))
      // It would run the job in vain, because it can't store the result.
      yield* expectRefusal(older.add(3), "SchemaMismatch", /migrate has converted/)
      assert.deepEqual(yield* newer.process((_, run) => Effect.map(run.checkpoint, Option.getOrThrow)), inEuros(2))
      yield* TestClock.withLive(Migrations.drop(newer))
      const successor = make("law-reports", { result: Cents })
      yield* successor.add(4)
      assert.deepEqual(yield* successor.process((cents) => Effect.succeed({ cents })), { cents: 4 })
    })
  },
  {
    name: "two releases read each other's results with a new optional field, but not across a migration",
    run: Effect.gen(function* () {
      const Noted = Schema.Struct({ ...Cents.fields, note: Schema.optionalKey(Schema.String) })
      const [older, newer] = [make("law-noted", { result: Cents }), make("law-noted", { result: Noted })]
      const resultMigrations = [
        Migrations.migration(Noted, (old) => ({ ...old, cents: old.cents * 100, isExact: true }))
      ]
      const Exact = Schema.Struct({
        ...Noted.fields,
        cents: Schema.Finite,
        isExact: Schema.optionalKey(Schema.Boolean)
      })
      const converting = make("law-noted", { result: Exact, resultMigrations })
      const run = (jobs: Jobs, result: object) =>
        Effect.tap(
          jobs.add(0),
          jobs.process(() => Effect.succeed(result))
        )
      const [first, second] = [yield* run(older, { cents: 1 }), yield* run(newer, { cents: 2, note: "new" })]
      assert.deepEqual(
        [yield* newer.awaitResult(first), yield* older.awaitResult(second)],
        [{ cents: 1 }, { cents: 2 }]
      )
      assert.equal((yield* findings(older)) + (yield* findings(newer)), "")
      assert.deepEqual(yield* converting.awaitResult(second), { cents: 200, note: "new", isExact: true })
      yield* expectRefusal(newer.get(yield* run(converting, { cents: 300 })), "Undecodable", /has migrated/)
    })
  }
]
