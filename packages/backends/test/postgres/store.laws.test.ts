/** Runs the shared test suites of `packages/domain` on PostgreSQL. `WEFT_SUITES=all`: also behind PgBouncer. */
import { onBothWays } from "../services/onPostgres.ts"
import { storeSuites } from "../services/storeSuites.ts"

onBothWays("on PostgreSQL", (address) => storeSuites(address))
