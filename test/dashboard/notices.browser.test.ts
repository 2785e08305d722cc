import { describeOperator, files } from "./operator.ts"
import { notices } from "./suites/notices.ts"

describeOperator("the dashboard's notices", files, notices)
