/**
 * With each SQL client of `clients.ts`, a job runs if and only if its row exists. Each transaction inserts a row and
 * adds a job, and its `Fate` is the fault injected into it (`rowsAndJobsWorker.ts`). Only `WEFT_SCALE=full` also kills
 * processes.
 */
import { execFile } from "node:child_process"
import { assert, beforeAll, it } from "@effect/vitest"
import { Effect, Fiber } from "effect"
import { chunksOf } from "effect/Array"
import * as Prng from "@weft/domain/testing/Prng"
import { until } from "@weft/domain/test/until"
import { isFullScale } from "@weft/domain/testing/scale"
import { onPgBouncer, onPostgres, type OnPostgres } from "../../../services/onPostgres.ts"
import { query } from "../../../services/postgres.ts"
import { untilRow } from "../../operations/support.ts"
import type { Fate } from "../rowsAndJobsWorker.ts"
import { locationAt, storeLayer } from "../support.ts"
import { clientNames } from "./clients.ts"
import { type ClientLoad, jobs, runWithFaults } from "./withFaults.ts"

const count = isFullScale ? 2_000 : 16

const faults: ReadonlyArray<Fate> = ["rollback", "savepoint", "terminated", "unsent", "unanswered"]

/** A new connection costs as much as 20 transactions, so at full size only one fault in five drops the connection. */
const weightedFaults: ReadonlyArray<Fate> = [
  ...faults,
  ...Array<Fate>(5).fill("rollback"),
  ...Array<Fate>(5).fill("savepoint")
]

/** Transactions run in parts of this length. A part that kills its process runs in a child, and the others run here. */
const partLength = 20

const program = new URL("withFaults.ts", import.meta.url).pathname

/** An interruption kills the child, as when the test has timed out. */
const linesOfChild = (load: ClientLoad) =>
  Effect.callback<ReadonlyArray<string>>((resume, signal) => {
    execFile(process.execPath, [program, JSON.stringify(load)], { signal, killSignal: "SIGKILL" }, (error, stdout) =>
      resume(error === null || error.signal === "SIGKILL" ? Effect.succeed(stdout.split("\n")) : Effect.die(error))
    )
  })

/**
 * Returns the last reported state of each transaction. Transactions that a killed child has not begun run in this
 * process.
 */
const runAll = Effect.fnUntraced(function* (load: ClientLoad) {
  const states = new Map<string, string>()
  const record = (line: string) => {
    const [, word, name] = /^(begun|committed|failed) (.+)$/.exec(line) ?? []
    if (name !== undefined) states.set(name, word!)
  }
  const parts = chunksOf(load.transactions, partLength)
  for (const transactions of parts.filter((part) => part.some(([, fate]) => fate.startsWith("killed"))))
    (yield* linesOfChild({ ...load, transactions })).forEach(record)
  yield* runWithFaults({ ...load, transactions: load.transactions.filter(([name]) => !states.has(name)) }, record)
  assert.strictEqual(states.size, count)
  return states
})

const assertJobsMatchRows = Effect.fnUntraced(function* (on: OnPostgres, load: ClientLoad) {
  const { namespace } = load.place
  const ask = (sql: string) => Effect.promise(() => query<{ name: string }>(on.url(), sql, [namespace]))
  const ran: Array<string> = []
  const worker = yield* Effect.forkScoped(
    jobs.worker((name) => Effect.sync(() => void ran.push(name)), { concurrency: 16 })
  )
  const states = yield* runAll(load)
  yield* untilRow(
    on.server(),
    "select where not exists (select from pg_stat_activity where usename = 'weft' and backend_xid is not null)"
  )
  // Rows of the inbox become jobs, so they are counted first.
  const isDone = Effect.gen(function* () {
    const inbox = yield* ask("select from weft.inbox where namespace = $1")
    const { active, waiting } = yield* jobs.counts
    return inbox.length + active + waiting === 0
  })
  yield* Effect.raceFirst(until(isDone), Fiber.join(worker))
  // All tests share the table, because Prisma's model names it.
  const found = yield* ask("select name from users where name like '% of ' || $1")
  const rows = found.map(({ name }) => name)
  assert.deepStrictEqual(ran.toSorted(), rows.toSorted())
  assert.isEmpty(rows.filter((name) => name.startsWith("dropped")))
  for (const [name, fate] of load.transactions) {
    if (states.get(name) !== "begun") assert.strictEqual(rows.includes(name), states.get(name) === "committed", name)
    if (["rollback", "terminated", "killed"].includes(fate)) assert.notInclude(rows, name)
  }
  assert.isAbove(rows.length, count / 4)
})

const register = (on: OnPostgres): void => {
  beforeAll(() => query(on.url(), "create table users (name text not null)"))
  const seed = Prng.chooseSeed()
  for (const client of clientNames)
    for (const way of ["transactOn", "toSql"] as const)
      it.live(`${client}, ${way}: ${count} transactions, half of them with a fault (seed ${seed})`, () => {
        const random = Prng.make(seed)
        const fateOf = (i: number): Fate => {
          if (isFullScale && i % 1000 === 509) return i < 1000 ? "killed" : "killedInCommit"
          return i % 2 === 0 ? "commit" : isFullScale ? random.pick(weightedFaults) : faults[i % faults.length]!
        }
        const place = locationAt(on.url())
        const transactions = Array.from({ length: count }, (_, i) => [`${i} of ${place.namespace}`, fateOf(i)] as const)
        return Effect.provide(
          Effect.scoped(assertJobsMatchRows(on, { place, client, way, transactions })),
          storeLayer(place)
        )
      })
}

onPostgres("rows and jobs of each client match", register)
onPgBouncer("rows and jobs of each client match behind PgBouncer", register)
