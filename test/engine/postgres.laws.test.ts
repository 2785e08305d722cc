/** The suite of the engine on PostgreSQL. `WEFT_SCALE=full`: also that of tuple spaces, and both behind PgBouncer. */
import * as TupleSpaceSuite from "@weft/tuplespace/testing/TupleSpaceSuite"
import { onBothWays } from "../../packages/backends/test/services/onPostgres.ts"
import { isFull, suiteOptions } from "../tuples/suiteOptions.ts"
import { suite } from "./suite.ts"

onBothWays("on PostgreSQL", (address) => {
  suite("on PostgreSQL", address)
  if (isFull) TupleSpaceSuite.suite("a tuple space", suiteOptions({ address, workers: "processes" }))
})
