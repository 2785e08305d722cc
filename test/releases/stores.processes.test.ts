/** The released code beside the new, on PostgreSQL and Redis. On a file, the releases that `.ci/run` leaves out. */
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { withoutHistory } from "./Release.ts"
import { earlierReleaseTests, storeTests } from "./scenarios.ts"

describeUnless(withoutHistory(), "releases", () => {
  for (const tests of [storeTests, earlierReleaseTests]) {
    onPostgres("on PostgreSQL", ({ address }) => tests(() => `${address()}&namespace=`))
    onRedis("on Redis", ({ address }) => tests(address))
  }
  earlierReleaseTests()
})
