import { describeOperator, files } from "./operator.ts"
import { mapSearch } from "./suites/mapSearch.ts"

describeOperator("a map on the dashboard", files, mapSearch)
