/** With each client, a job runs if and only if its row exists. Only the full size also kills processes. */
import { execFile } from "node:child_process"
import { assert, beforeAll, it } from "@effect/vitest"
import { Effect } from "effect"
import * as Prng from "@weft/domain/testing/Prng"
import { onPgBouncer, onPostgres, type OnPostgres } from "../../../services/onPostgres.ts"
import { query } from "../../../services/postgres.ts"
import { untilRow } from "../../operations/support.ts"
import type { Fate } from "../rowsAndJobsWorker.ts"
import { placeAt, storeLayer } from "../support.ts"
import { clientNames } from "./clients.ts"
import { type ClientLoad, jobs, runWithFaults } from "./withFaults.ts"

const isFull = process.env["WEFT_SCALE"] === "full"
const count = isFull ? 2_000 : 16

const faults: ReadonlyArray<Fate> = ["rollback", "savepoint", "terminated", "unsent", "unanswered"]

const program = new URL("withFaults.ts", import.meta.url).pathname

const linesOf = async (load: ClientLoad): Promise<ReadonlyArray<string>> => {
  const lines: Array<string> = []
  if (!isFull)
    return Effect.runPromise(
      Effect.as(
        runWithFaults(load, (line) => lines.push(line)),
        lines
      )
    )
  return new Promise((resolve, reject) => {
    execFile(process.execPath, [program, JSON.stringify(load)], (error, stdout) =>
      error === null || error.signal === "SIGKILL" ? resolve(stdout.split("\n")) : reject(error)
    )
  })
}

/** Goes on until each transaction has begun. Returns the last word that was said about each. */
const runAll = async (load: ClientLoad): Promise<Map<string, string>> => {
  const said = new Map<string, string>()
  for (let left = load.transactions; left.length > 0; left = left.filter(([name]) => !said.has(name)))
    for (const line of await linesOf({ ...load, transactions: left })) {
      const [, word, name] = /^(begun|committed|failed) (\d+)$/.exec(line) ?? []
      if (name !== undefined) said.set(name, word!)
    }
  return said
}

const match = Effect.fnUntraced(function* (on: OnPostgres, load: ClientLoad) {
  yield* Effect.promise(() => query(on.url(), "delete from users"))
  const ran: Array<string> = []
  yield* Effect.forkScoped(jobs.worker((name) => Effect.sync(() => void ran.push(name)), { concurrency: 16 }))
  const said = yield* Effect.promise(() => runAll(load))
  yield* untilRow(
    on.server(),
    "select where not exists (select from pg_stat_activity where usename = 'weft' and backend_xid is not null)"
  )
  // Rows of the inbox become jobs, so they are counted first.
  const isDone = Effect.gen(function* () {
    const inbox = yield* Effect.promise(() => query(on.url(), "select from weft.inbox"))
    const { active, waiting } = yield* jobs.counts
    return inbox.length + active + waiting === 0
  })
  while (!(yield* isDone)) yield* Effect.sleep(10)
  const found = yield* Effect.promise(() => query<{ name: string }>(on.url(), "select name from users"))
  const rows = found.map(({ name }) => name)
  assert.deepStrictEqual(ran.toSorted(), rows.toSorted())
  assert.isEmpty(rows.filter((name) => name.startsWith("dropped")))
  for (const [name, fate] of load.transactions) {
    if (said.get(name) !== "begun") assert.strictEqual(rows.includes(name), said.get(name) === "committed", name)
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
          if (isFull && i % 500 === 250) return i % 1000 === 250 ? "killed" : "killedInCommit"
          return i % 2 === 0 ? "commit" : isFull ? random.pick(faults) : faults[i % faults.length]!
        }
        const place = placeAt(on.url())
        const transactions = Array.from({ length: count }, (_, i) => [String(i), fateOf(i)] as const)
        return Effect.provide(Effect.scoped(match(on, { place, client, way, transactions })), storeLayer(place))
      })
}

onPostgres("rows and jobs of each client match", register)
onPgBouncer("rows and jobs of each client match behind PgBouncer", register)
