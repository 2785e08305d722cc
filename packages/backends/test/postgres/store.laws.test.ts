/** A changed history on PostgreSQL. `WEFT_SCALE=full`: all suites of the domain, also behind PgBouncer. */
import * as HistorySuite from "@weft/domain/testing/HistorySuite"
import * as Backends from "../../src/Backends.ts"
import { onBothWays } from "../services/onPostgres.ts"
import { storeSuites } from "../services/storeSuites.ts"

onBothWays("on PostgreSQL", (address) =>
  process.env["WEFT_SCALE"] === "full"
    ? storeSuites(address)
    : HistorySuite.suite("a changed history", { layer: () => Backends.layer(address()) })
)
