/** Runs generated histories of Schema changes on a file store. */
import { schemaHistories } from "./lawSuites.ts"

schemaHistories()
