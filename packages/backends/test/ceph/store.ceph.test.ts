/** Runs the shared test suites of `packages/domain` on a Ceph cluster. */
import { suiteCluster } from "../services/ceph.ts"
import { onCeph } from "../services/onCeph.ts"
import { sampleTests } from "../services/sampleTests.ts"
import { storeSuites } from "../services/storeSuites.ts"

onCeph(
  "on Ceph",
  ({ address }) => {
    sampleTests(4)
    storeSuites(address)
  },
  suiteCluster
)
