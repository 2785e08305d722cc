/** A changed history on PostgreSQL. `WEFT_SUITES=all`: all suites of the domain, also behind PgBouncer. */
import * as HistorySuite from "@weft/domain/testing/HistorySuite"
import * as Backends from "../../src/Backends.ts"
import { onBothWays, runsAllSuites } from "../services/onPostgres.ts"
import { storeSuites } from "../services/storeSuites.ts"

onBothWays("on PostgreSQL", (address) =>
  runsAllSuites
    ? storeSuites(address)
    : HistorySuite.suite("a changed history", { layer: () => Backends.layer(address()) })
)
