import { describeOperator, files } from "./operator.ts"
import { rowPanels } from "./suites/rowPanels.ts"

describeOperator("the rows of the dashboard", files, rowPanels)
