import { describeOperator, files } from "./operator.ts"
import { bulkActions } from "./suites/bulkActions.ts"

describeOperator("bulk actions on the dashboard", files, bulkActions)
