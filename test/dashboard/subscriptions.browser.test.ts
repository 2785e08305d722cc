import { describeOperator, files } from "./operator.ts"
import { subscriptions } from "./suites/subscriptions.ts"

describeOperator("the dashboard's subscriptions", files, subscriptions)
