import { schemaHistories } from "./lawSuites.ts"

schemaHistories()
