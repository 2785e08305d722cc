import { describeOperator, files } from "./operator.ts"
import { subjects } from "./suites/subjects.ts"

describeOperator("what the dashboard says of its rows", files, subjects)
