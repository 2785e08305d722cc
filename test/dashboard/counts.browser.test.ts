import { describeOperator, files } from "./operator.ts"
import { counts } from "./suites/counts.ts"

describeOperator("the dashboard's counts", files, counts)
