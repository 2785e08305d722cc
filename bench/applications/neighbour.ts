/**
 * The 64 callers of one client transfer money by a function of a server, which is 1 ms from PostgreSQL. Meanwhile another
 * process writes unrelated data into the same database. Its commits must not make the calls wait for each other.
 *
 * There are 100,000 accounts. The other process writes 100 entries a second, and `unrelatedWritesPerSecond` is its
 * actual rate. The peer has one prepared `UPDATE` and 32 connections, beside the same writer in SQL. Clients reach
 * their server directly, so `roundTrips` counts those to the database. Both subjects warm up for 6,000 transactions.
 *
 * Checks the balances as `transfers.ts` does, and that a call needs at most 0.25 batches.
 */
import { join } from "node:path"
import { freePort } from "../../packages/backends/test/services/kit.ts"
import type { Measure, Workload } from "../lib.ts"
import { rateOn } from "../support/application.ts"
import { withChildren } from "../support/children.ts"
import { together } from "../support/counts.ts"
import { atDistance, onSystem, type Started, type System, withWeftServer } from "../support/systems.ts"
import type { Style } from "./banks.ts"
import type { Api as ServerApi } from "./neighbourRpcChild.ts"
import type { Api as WriterApi } from "./neighbourWriterChild.ts"
import { loadOf, MANY } from "./transfers.ts"

const WRITES_PER_SECOND = 100

const here = (file: string): string => join(import.meta.dirname, file)

type Serve = (database: Started, use: (server: Started) => Promise<Measure>) => Promise<Measure>

const weftServer: Serve = (database, use) => withWeftServer(database, here("neighbourWeft.ts"), use)

const rpcServer: Serve = async ({ address }, use) => {
  const settings = { port: await freePort(), postgresPort: address.port }
  return withChildren<ServerApi, Measure>({ program: here("neighbourRpcChild.ts"), settings, count: 1 }, ([server]) =>
    use({ address: { ...address, port: settings.port }, counts: () => server!.call("counts") })
  )
}

/** The writer connects directly, so that its round trips do not count. */
const withWriter: Serve = ({ address, counts }, use) =>
  withChildren<WriterApi, Measure>(
    { program: here("neighbourWriterChild.ts"), settings: { ...address, perSecond: WRITES_PER_SECOND }, count: 1 },
    ([writer]) => use({ address, counts: together(counts, () => writer!.call("counts")) })
  )

const measuring = (system: System, serve: Serve, style: Style) => async (seconds: number, scale: number) => {
  const load = { ...loadOf(style, MANY), processes: 1, callers: 64 }
  const behindServer = (database: Started) =>
    serve(database, ({ address, counts }) =>
      rateOn({ address, counts: together(counts, database.counts) }, load, seconds, scale)
    )
  const measure = await onSystem({ system }, (alone) => withWriter(alone, (near) => atDistance(near, 1, behindServer)))
  const { unrelatedWrites, ...details } = measure.details!
  return { ...measure, details: { ...details, unrelatedWritesPerSecond: unrelatedWrites! * measure.value } }
}

export const workloads: ReadonlyArray<Workload> = [
  {
    name: "functions of a server on PostgreSQL, 64 callers, beside an unrelated writer",
    unit: "perSecond",
    ours: { name: "Weft", run: measuring("Weft on PostgreSQL", weftServer, "functions on classes") },
    peer: { name: "effect/rpc with one UPDATE", run: measuring("PostgreSQL", rpcServer, "effect/rpc") },
    // If the calls wait for each other, each needs a batch of its own.
    bounds: [{ of: "batches", max: 0.25 }]
  }
]
