/**
 * Runs transactions of one client with a row and a job, some of which meet a fault. As a program, `withFaults.ts LOAD`
 * prints a line when each begins and ends, and may kill itself.
 */
import { writeSync } from "node:fs"
import { Effect, Exit, Schema } from "effect"
import * as DJobs from "@weft/domain/DJobs"
import type { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import * as PostgresTx from "../../../../src/PostgresTx.ts"
import type { Fate, Load } from "../rowsAndJobsWorker.ts"
import { startProxy, storeLayer } from "../support.ts"
import { type Client, type ClientName, openClient, send } from "./clients.ts"

export interface ClientLoad extends Load {
  readonly client: ClientName
  readonly way: "transactOn" | "toSql"
}

export const jobs = DJobs.make("jobs", { value: Schema.String })

const kill = (): void => void process.kill(process.pid, "SIGKILL")

/** The last step of each transaction. */
type Meet = (tx: unknown, fate: Fate) => Promise<void>

const byTransactOn = (client: Client, meet: Meet, name: string, fate: Fate) =>
  PostgresTx.transactOn(
    client.driver,
    Effect.fnUntraced(function* (query) {
      const write = (text: string) =>
        Effect.andThen(
          query((tx) => client.insert(tx, text)),
          jobs.add(text)
        )
      yield* write(name)
      if (fate === "savepoint")
        yield* Effect.ignore(Tx.transact(Effect.andThen(write(`dropped ${name}`), Effect.fail("no"))))
      yield* query((tx) => meet(tx, fate))
    })
  )

const byToSql = Effect.fnUntraced(function* (client: Client, meet: Meet, name: string, fate: Fate) {
  const [kept, dropped] = [yield* jobs.toSql(name), yield* jobs.toSql(`dropped ${name}`)]
  const failing = async (tx: unknown) => {
    await client.insert(tx, `dropped ${name}`)
    await client.call(tx, dropped)
    throw new Error("no")
  }
  // The driver's function is the client's own transaction.
  yield* Effect.tryPromise(() =>
    client.driver.transaction(async (tx) => {
      await client.insert(tx, name)
      await client.call(tx, kept)
      if (fate === "savepoint") await client.savepoint(tx, failing).catch(() => {})
      await meet(tx, fate)
    })
  )
})

const ways = { transactOn: byTransactOn, toSql: byToSql }

export const runWithFaults = (load: ClientLoad, say: (line: string) => void) =>
  Effect.gen(function* () {
    const proxy = yield* startProxy(load.place.url)
    const client = yield* openClient(load.client, proxy.url)
    const meet: Meet = async (tx, fate) => {
      if (fate === "rollback") throw new Error("rollback")
      if (fate === "terminated") await send(client, tx, "select pg_terminate_backend(pg_backend_pid())")
      else if (fate === "killed") kill()
      else if (fate === "killedInCommit") setTimeout(kill, 2)
      // The fault hits the next commit, which may be that of another fiber.
      else if (fate !== "commit" && fate !== "savepoint") proxy.faults.push(fate)
    }
    const each = Effect.fnUntraced(function* ([name, fate]: Load["transactions"][number]) {
      say(`begun ${name}`)
      const transaction: Effect.Effect<void, Error, Store> = ways[load.way](client, meet, name, fate)
      const exit = yield* Effect.exit(transaction)
      if (Exit.isSuccess(exit)) say(`committed ${name}`)
      // A client itself can't tell whether its commit has failed, or only the response.
      else if (load.way === "transactOn" && !String(exit.cause).includes("Store.outcome")) say(`failed ${name}`)
    })
    yield* Effect.forEach(load.transactions, each, { concurrency: 4 })
  }).pipe(Effect.scoped, Effect.provide(storeLayer(load.place), { local: true }))

if (process.argv[1] === import.meta.filename)
  await Effect.runPromise(runWithFaults(JSON.parse(process.argv[2]!), (line) => writeSync(1, `${line}\n`)))
