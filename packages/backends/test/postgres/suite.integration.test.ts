/**
 * Runs the conformance suite (`BackendSuite`) on PostgreSQL. All tests run behind PgBouncer, with small limits so that
 * the store truncates its log and evicts old outcomes. Some groups of tests (`themes`) also run without PgBouncer.
 * `WEFT_SUITES=all` runs all groups with and without PgBouncer, each with the small and the default limits.
 */
import { Effect, Layer } from "effect"
import { BackendSuite } from "@weft/domain/testing"
import * as PostgresBackend from "../../src/PostgresBackend.ts"
import { onPgBouncer, onPostgres, type OnPostgres, runsAllSuites } from "../services/onPostgres.ts"

let namespaces = 0

const suite = (name: string, { server, url }: OnPostgres, limits?: PostgresBackend.Options["limits"]): void =>
  BackendSuite.suite(name, {
    methods: ["effect"],
    themes:
      runsAllSuites || limits !== undefined
        ? undefined
        : ["takes", "changes", "old commits", "channels", "epochs", "turns"],
    layer: () => {
      const options = { url: url(), namespace: `suite ${++namespaces}`, limits, pollInterval: 10 }
      const layer = () => Layer.fresh(PostgresBackend.layer(options))
      // Simulates a crash, which empties this unlogged table. The store then begins a new epoch.
      const simulateCrash = Effect.promise(() => server().ask("delete from weft.crash_sentinels"))
      return { layer: layer(), reopen: layer(), newEpoch: Layer.unwrap(Effect.as(simulateCrash, layer())) }
    }
  })

onPostgres("the contract on PostgreSQL", (on) => {
  suite("postgres", on)
  if (runsAllSuites) suite("postgres, small limits", on, BackendSuite.smallLimits)
})

onPgBouncer("the contract behind PgBouncer", (on) => {
  suite("pgbouncer, small limits", on, BackendSuite.smallLimits)
  if (runsAllSuites) suite("pgbouncer", on)
})
