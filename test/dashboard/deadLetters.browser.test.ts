import { describeOperator, files } from "./operator.ts"
import { deadLetters } from "./suites/deadLetters.ts"

describeOperator("the dashboard's dead letters", files, deadLetters)
