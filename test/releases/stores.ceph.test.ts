/** The released code beside the new, on Ceph. */
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { onCeph } from "../../packages/backends/test/services/onCeph.ts"
import { withoutHistory } from "./Release.ts"
import { earlierReleaseTests, storeTests } from "./scenarios.ts"

describeUnless(withoutHistory(), "releases", () =>
  onCeph("on Ceph", ({ address }) => {
    storeTests(address)
    earlierReleaseTests(address)
  })
)
