import { collectionSuite } from "./lawSuites.ts"

collectionSuite("wal")
