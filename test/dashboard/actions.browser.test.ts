import { describeOperator, files } from "./operator.ts"
import { actions } from "./suites/actions.ts"

describeOperator("actions on the dashboard", files, actions)
