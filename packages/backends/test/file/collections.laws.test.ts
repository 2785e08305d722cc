/** Runs the collection suite on a file store with a write-ahead log. */
import { collectionSuite } from "./lawSuites.ts"

collectionSuite("wal")
