import { describeOperator, files } from "./operator.ts"
import { search } from "./suites/search.ts"

describeOperator("a search", files, search)
