import { describeOperator, files } from "./operator.ts"
import { figures } from "./suites/figures.ts"

describeOperator("the figures of the dashboard", files, figures)
