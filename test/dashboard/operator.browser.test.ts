import { describeOperator, files } from "./operator.ts"
import { tasks } from "./suites/tasks.ts"

describeOperator("the person on call", files, tasks)
