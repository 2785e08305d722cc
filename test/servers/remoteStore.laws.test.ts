/**
 * Runs the conformance suites of `domain` on a `RemoteStore` that a server serves: locks and lost attempts, and with `WEFT_SCALE=full`
 * also collections, sessions and coordination.
 */
import { Store } from "@weft/domain"
import * as Lock from "@weft/domain/Lock"
import * as LockSuite from "@weft/domain/test/LockSuite"
import { lostAttemptsLaw } from "@weft/domain/test/lostAttemptsLaw"
import { provideStore } from "@weft/domain/test/internal/provideStore"
import { storeSuites } from "../../packages/backends/test/services/storeSuites.ts"
import { openRemote } from "../../packages/server/test/support/connection.ts"
import { StoreCalls } from "@weft/domain/test/internal/StoreCalls"
import { isFullScale } from "@weft/domain/testing/scale"

const calls = new StoreCalls()
let stores = 0

if (isFullScale) storeSuites(() => `${++stores}`, openRemote)
else {
  lostAttemptsLaw(() => openRemote(`${++stores}`))
  LockSuite.suite("locks", {
    settle: calls.settle,
    momentStep: 16,
    tree: (options) => provideStore(Lock.make("tree", options), Store.layer(calls.counted(openRemote(`${++stores}`))))
  })
}
