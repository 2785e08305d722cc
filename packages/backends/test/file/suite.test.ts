import { contractSuite } from "./lawSuites.ts"

contractSuite("wal", { journal: "wal" })
