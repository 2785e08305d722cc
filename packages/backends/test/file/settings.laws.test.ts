/** The law suites on the file store with the other journal, and with very frequent flushes and small limits, so that it forgets. */
import { BackendSuite } from "@weft/domain/testing"
import { isFullScale } from "@weft/domain/testing/scale"
import { collectionSuite, contractSuite } from "./lawSuites.ts"

// The store shortens its log only now and then, so it forgets commits later than the laws expect.
const { recentCommits: _, ...limits } = BackendSuite.smallLimits

contractSuite("wal, flushed every few cells, small limits", { journal: "wal", flushCells: 2, limits })
contractSuite("rollback", { journal: "rollback" })
// Collections see a store only through the contract, and their suite runs with the other journal in any case.
if (isFullScale) collectionSuite("rollback")
