/**
 * Runs the conformance suite on the file store with a rollback journal, and with very frequent flushes and small
 * limits, so that it evicts the outcomes of old requests.
 */
import { BackendSuite } from "@weft/domain/testing"
import { isFullScale } from "@weft/domain/testing/scale"
import { collectionSuite, contractSuite } from "./lawSuites.ts"

// Omits `recentCommits`: the store truncates its log only now and then, which is later than the suite expects.
const { recentCommits: _, ...limits } = BackendSuite.smallLimits

contractSuite("wal, flushed every few cells, small limits", { journal: "wal", flushCells: 2, limits })
contractSuite("rollback", { journal: "rollback" })
// Collections see a store only through the contract, and their suite runs with the write-ahead log in any case.
if (isFullScale) collectionSuite("rollback")
