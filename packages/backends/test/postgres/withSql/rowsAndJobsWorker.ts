/**
 * Runs transactions with a row and a job, half of which meet a fault: `rowsAndJobsWorker.ts LOAD`. It prints a line when
 * each begins and ends, and may kill itself.
 */
import { writeSync } from "node:fs"
import { Effect, Exit, Layer, Schema } from "effect"
import * as DJobs from "@weft/domain/DJobs"
import * as PostgresTx from "../../../src/PostgresTx.ts"
import { clientLayer, type Fault, makeTable, type StoreLocation, startProxy, storeLayer } from "./support.ts"

export type Fate = "commit" | "rollback" | "savepoint" | "terminated" | "killed" | "killedInCommit" | Fault

export interface Load {
  readonly place: StoreLocation
  readonly transactions: ReadonlyArray<readonly [name: string, fate: Fate]>
}

export const jobs = DJobs.make("jobs", { value: Schema.String })

const say = (line: string) => Effect.sync(() => writeSync(1, `${line}\n`))

const kill = (): void => void process.kill(process.pid, "SIGKILL")

const run = Effect.fnUntraced(function* ({ place, transactions }: Load) {
  const proxy = yield* startProxy(place.url)
  const context = yield* Layer.build(Layer.merge(storeLayer(place), clientLayer(proxy.url)))
  const { insert, sql } = yield* Effect.provide(makeTable(place), context)
  const body = Effect.fnUntraced(function* (name: string, fate: Fate) {
    const write = (text: string) => Effect.andThen(insert(text), jobs.add(text))
    yield* write(name)
    if (fate === "rollback") return yield* Effect.fail("rollback")
    if (fate === "savepoint")
      yield* Effect.ignore(sql.withTransaction(Effect.all([write("dropped"), sql`select 1 / 0`])))
    else if (fate === "terminated") yield* Effect.ignore(sql`select pg_terminate_backend(pg_backend_pid())`)
    else if (fate === "killed") kill()
    else if (fate === "killedInCommit") setTimeout(kill, 1)
    // The fault hits the next commit, which may be that of another fiber.
    else if (fate !== "commit") proxy.faults.push(fate)
  })
  const each = Effect.fnUntraced(function* ([name, fate]: Load["transactions"][number]) {
    yield* say(`begun ${name}`)
    const exit = yield* Effect.exit(PostgresTx.transact(body(name, fate)))
    const isUnknown = Exit.isFailure(exit) && String(exit.cause).includes("Store.outcome")
    if (!isUnknown) yield* say(`${Exit.isSuccess(exit) ? "committed" : "failed"} ${name}`)
  })
  yield* Effect.provide(Effect.forEach(transactions, each, { concurrency: 4 }), context)
})

if (process.argv[1] === import.meta.filename)
  await Effect.runPromise(Effect.scoped(run(JSON.parse(process.argv[2]!) as Load)))
