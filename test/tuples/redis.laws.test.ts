/** The suite of tuple spaces on Redis. `WEFT_SCALE=full`: with workers in processes. */
import * as TupleSpaceSuite from "@weft/tuplespace/test/TupleSpaceSuite"
import { isFullScale } from "@weft/domain/testing/scale"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { suiteOptions } from "./suiteOptions.ts"

onRedis("on Redis", ({ address }) =>
  TupleSpaceSuite.suite("a tuple space", suiteOptions({ address, workers: isFullScale ? "processes" : undefined }))
)
