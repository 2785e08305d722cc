/**
 * Programs that share a served store, by the suites of the domain: locks, and with `WEFT_SCALE=full` also collections,
 * sessions and coordination.
 */
import * as Effect from "effect/Effect"
import { Store } from "@weft/domain"
import * as Lock from "@weft/domain/Lock"
import * as LockSuite from "@weft/domain/testing/LockSuite"
import { provideStore } from "@weft/domain/testing/internal/provideStore"
import { storeSuites } from "../packages/backends/test/services/storeSuites.ts"
import { openRemote } from "../packages/server/test/support/connection.ts"

let stores = 0

if (process.env["WEFT_SCALE"] === "full") storeSuites(() => `${++stores}`, openRemote)
else
  LockSuite.suite("locks", {
    settle: Effect.sleep(20),
    momentStep: 16,
    tree: (options) => provideStore(Lock.make("tree", options), Store.layer(openRemote(`${++stores}`)))
  })
