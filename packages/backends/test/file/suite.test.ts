/** Runs the conformance suite (`BackendSuite`) on a file store. */
import { contractSuite } from "./lawSuites.ts"

contractSuite("wal", { journal: "wal" })
