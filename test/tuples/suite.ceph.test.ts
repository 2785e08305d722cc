/** The suite of tuple spaces on Ceph. `WEFT_SCALE=full`: with workers in processes. */
import * as TupleSpaceSuite from "@weft/tuplespace/test/TupleSpaceSuite"
import { isFullScale } from "@weft/domain/testing/scale"
import { suiteCluster } from "../../packages/backends/test/services/ceph.ts"
import { onCeph } from "../../packages/backends/test/services/onCeph.ts"
import { sampleTests } from "../../packages/backends/test/services/sampleTests.ts"
import { suiteOptions } from "./suiteOptions.ts"

onCeph(
  "on Ceph",
  ({ address }) => {
    sampleTests(4)
    TupleSpaceSuite.suite("a tuple space", suiteOptions({ address, workers: isFullScale ? "processes" : undefined }))
  },
  suiteCluster
)
