/**
 * Runs the engine's transaction suite on PostgreSQL. With `WEFT_SUITES=all`, it also runs the suite of tuple spaces,
 * and both suites through PgBouncer.
 */
import * as TupleSpaceSuite from "@weft/tuplespace/test/TupleSpaceSuite"
import { onBothWays, runsAllSuites } from "../../packages/backends/test/services/onPostgres.ts"
import { suiteOptions } from "../tuples/suiteOptions.ts"
import { suite } from "./suite.ts"

onBothWays("on PostgreSQL", (address) => {
  suite("on PostgreSQL", address)
  if (runsAllSuites) TupleSpaceSuite.suite("a tuple space", suiteOptions({ address, workers: "processes" }))
})
