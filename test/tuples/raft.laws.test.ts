/** The suite of tuple spaces on Raft clusters. `WEFT_SCALE=full`: also on a served store. */
import * as TupleSpaceSuite from "@weft/tuplespace/test/TupleSpaceSuite"
import { isFullScale } from "@weft/domain/testing/scale"
import { onRaft } from "../../packages/backends/test/services/onRaft.ts"
import { openRemote } from "../../packages/server/test/support/connection.ts"
import { suiteOptions } from "./suiteOptions.ts"

onRaft("on Raft", (location) => TupleSpaceSuite.suite("a tuple space", suiteOptions(location)))

let stores = 0
if (isFullScale)
  TupleSpaceSuite.suite("on a served store", suiteOptions({ address: () => `tuples ${++stores}`, open: openRemote }))
