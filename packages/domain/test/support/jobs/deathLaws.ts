/** Tests for `onDead`, the callback for jobs that have failed permanently. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import * as DList from "../../../src/data/collections/DList.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { exportText, importText, inNewStore } from "../collections/archiveLaws.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { waitUntil } from "./jobLaws.ts"
import { failNext, waitForState } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const log = DList.make("law-deaths-log", { value: Schema.String })
const options = { value: Schema.String, retry: Schedule.recurs(0), keepDead: 0 }
const jobs = DJobs.make("law-deaths", { ...options, onDead: (value) => log.append(value.trim()) })
/** The queue in a process that does not know of `onDead`. */
const unaware = DJobs.make("law-deaths", options)
const children = DJobs.make("law-deaths-children", { value: Schema.Int })

const waitForExport = (what: string, test: (text: string) => boolean) =>
  waitUntil(what, Effect.map(exportText([unaware]), test))

const expectLog = Effect.fnUntraced(function* (expected: ReadonlyArray<string>) {
  yield* waitUntil(
    "onDead has run",
    Effect.map(log.size, (size) => size >= expected.length)
  )
  assert.deepEqual((yield* log.values()).toSorted(), expected.toSorted())
})

/** Lets a job die without any worker. */
const loseChild = Effect.fnUntraced(function* (value: string) {
  const child = yield* children.add(0)
  yield* jobs.add(value, { children: [children.ref(child)] })
  yield* children.cancel(child)
  return child
})

const crash = Effect.flatMap(Sessions.current(Store), ({ id }) => Sessions.remove(Store, id, 0))

export const deathLaws: ReadonlyArray<Law> = [
  {
    name: "`onDead` runs once for each way to die, although the dead job is gone and its process did not know the option",
    run: Effect.gen(function* () {
      const child = yield* loseChild("orphan")
      yield* unaware.add("stillborn", { children: [children.ref(child)] })
      yield* Effect.andThen(unaware.add("large".padEnd(5_000)), failNext(unaware))
      yield* unaware.add("crashed", { id: "c", maxAttempts: 1 })
      const crashing = yield* Effect.forkChild(unaware.process(() => crash))
      yield* Effect.andThen(waitForState(unaware, "c", "dead"), Fiber.interrupt(crashing))
      yield* unaware.add("slow", { timeout: 10 })
      const started = yield* Latch.make()
      const slow = yield* Effect.forkChild(unaware.process(() => Effect.andThen(started.open, Effect.never)))
      yield* started.await
      yield* waitUntil(
        "it has timed out",
        Effect.map(TestClock.adjust(1), () => slow.pollUnsafe() !== undefined)
      )
      yield* unaware.add("followed", { id: "a" })
      yield* Effect.flip(unaware.process(() => Effect.flip(unaware.add("completed", { id: "a" }))))
      yield* Effect.flatMap(unaware.add("cancelled"), unaware.cancel)
      yield* Effect.flip(Tx.transact(Effect.flip(loseChild("rolled back"))))
      yield* Effect.andThen(unaware.add("late", { startWithin: 1 }), TestClock.adjust(2))
      yield* unaware.add("failed")
      const work = jobs.worker((value) => (value === "failed" ? Effect.fail("no") : Effect.void))
      yield* Effect.replicateEffect(Effect.forkScoped(work), 2)
      yield* expectLog(["orphan", "stillborn", "large", "crashed", "slow", "followed", "late", "failed"])
      assert.doesNotMatch(yield* exportText([jobs]), /"death"|valueOfDeath/)
    }).pipe(Effect.scoped)
  },
  ...(["process", "worker"] as const).map((how) => ({
    name: `\`onDead\` runs after a crash in the very first run of \`${how}\``,
    run: Effect.gen(function* () {
      yield* unaware.add("crashed", { maxAttempts: 1 })
      const work = how === "worker" ? jobs.worker(() => crash) : Effect.forever(Effect.exit(jobs.process(() => crash)))
      yield* Effect.forkScoped(work)
      yield* expectLog(["crashed"])
    }).pipe(Effect.scoped)
  })),
  {
    name: "an `onDead` that fails writes nothing, holds up no other, and runs again",
    run: Effect.gen(function* () {
      let isBroken = true
      const fragile = DJobs.make("law-deaths", {
        ...options,
        onDead: (value, { attempts, failure, id, name }) =>
          Effect.andThen(
            log.append([id, name, attempts, failure].join()),
            value === "bad" && isBroken ? Effect.fail("broken") : Effect.void
          )
      })
      yield* fragile.addMany(["bad", "good"].map((value) => ({ value, id: value, name: "Mail" })))
      yield* Effect.replicateEffect(failNext(fragile), 2)
      assert.deepEqual(yield* log.values(), ["good,Mail,1,no"])
      isBroken = false
      yield* TestClock.adjust(1_000)
      yield* Effect.forkScoped(fragile.process(() => Effect.void))
      yield* expectLog(["bad,Mail,1,no", "good,Mail,1,no"])
    }).pipe(Effect.scoped)
  },
  {
    name: "a death that waits for `onDead` survives an export and a migration",
    run: Effect.gen(function* () {
      yield* loseChild("four")
      const text = yield* exportText([jobs])
      const later = { value: ofKind(Schema.Int), onDead: (length: number) => log.append(`${length}`) }
      const migrations = [Migrations.migration(Schema.String, ({ length }) => length)]
      const check = Effect.gen(function* () {
        yield* Migrations.migrate(DJobs.make("law-deaths", { ...later, migrations }))
        const worker = yield* Effect.forkChild(DJobs.make("law-deaths", later).worker(() => Effect.void))
        yield* Effect.andThen(expectLog(["4"]), Fiber.interrupt(worker))
      })
      yield* check
      yield* inNewStore(Effect.andThen(importText([jobs], text), check))
    })
  },
  {
    name: "a queue whose `onDead` was removed keeps deaths for a week, and then records no more",
    run: Effect.gen(function* () {
      yield* loseChild("orphan")
      yield* TestClock.adjust(7 * 24 * 3_600_000 - 1)
      yield* Effect.forkScoped(unaware.worker(() => Effect.void))
      yield* Effect.flatMap(unaware.add("first", { keepResult: 1_000 }), unaware.awaitResult)
      assert.match(yield* exportText([jobs]), /valueOfDeath/)
      yield* TestClock.adjust(1)
      yield* Effect.forkScoped(unaware.worker(() => Effect.void))
      yield* waitForExport("nothing is left", (text) => !/"death"|valueOfDeath|hasOnDead/.test(text))
    }).pipe(Effect.scoped)
  }
]
