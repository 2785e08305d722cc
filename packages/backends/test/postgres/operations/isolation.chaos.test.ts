/** Transactions of several processes are strictly serializable while their commits wait for a slow disk. */
import { assert, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { Store } from "@weft/domain/Store"
import { History, Serializability, Workloads } from "@weft/domain/testing"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import * as PostgresBackend from "../../../src/PostgresBackend.ts"
import { describeUnless } from "../../services/describeUnless.ts"
import { startPgBouncer, withoutPgBouncer } from "../../services/pgbouncer.ts"
import { withoutSlowDisk } from "../../services/slowDisk.ts"
import { isolated, scoped, startServer } from "./support.ts"

const seed = chooseSeed()
const [clients, transactions] = [8, isFullScale ? 100 : 6]

const workloads = (): ReadonlyArray<Workloads.Workload> => [
  Workloads.bank("bank", { accounts: 8 }),
  Workloads.writeSkew("wards", { wards: 4 }),
  Workloads.longFork("fork", { size: 4 }),
  Workloads.bag("bag", { bags: 4 }),
  Workloads.register("registers", { keys: 12, blind: 0.6 }),
  Workloads.listAppend("logs", { keys: 6, layout: "log" })
]

describeUnless(withoutPgBouncer() ?? withoutSlowDisk(), "PostgreSQL with a slow disk", () => {
  it.live(`keeps each workload strictly serializable, directly and behind PgBouncer (replay: WEFT_SEED=${seed})`, () =>
    Effect.gen(function* () {
      const server = yield* startServer({}, 5)
      const pooler = yield* scoped(() => startPgBouncer(server))
      const processes = yield* Effect.forEach([server, server, pooler, pooler], ({ url }) =>
        Layer.build(Store.layer(PostgresBackend.layer(isolated(url))))
      )
      const prng = new Prng(seed)
      for (const workload of workloads()) {
        const recorder = new History.Recorder()
        const spread: Workloads.Workload = {
          ...workload,
          step: (...args) => Effect.provide(workload.step(...args), prng.pick(processes))
        }
        const run = Workloads.run(spread, { clients, transactions, prng, recorder })
        assert.isEmpty(yield* Effect.provide(run, processes[0]!))
        const history = recorder.history()
        const verdict = Serializability.check(history)
        assert(verdict.ok, Serializability.format(history, verdict))
      }
    })
  )
})
