/** The released code beside the new, on PostgreSQL and Redis. On a file, the releases that `.ci/run` leaves out. */
import { it } from "vitest"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { current, releases, withoutHistory } from "./Release.ts"
import { handOver, siteOf, storeTests } from "./scenarios.ts"

describeUnless(withoutHistory(), "releases", () => {
  onPostgres("on PostgreSQL", ({ address }) => storeTests(() => `${address()}&namespace=`))
  onRedis("on Redis", ({ address }) => storeTests(address))

  for (const release of releases.slice(1, -1))
    it(`the new code takes over from ${release.name} on a file`, (test) => handOver(siteOf(test), release, current))
})
