/**
 * The PostgreSQL store against the contract: behind PgBouncer with small limits, so that it forgets, and some themes
 * directly. `WEFT_SUITES=all`: all themes, both ways and with both limits.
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
      // As a crash does.
      const loseSentinels = Effect.promise(() => server().ask("delete from weft.crash_sentinels"))
      return { layer: layer(), reopen: layer(), newEpoch: Layer.unwrap(Effect.as(loseSentinels, layer())) }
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
