import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { allSuites } from "./allSuites.ts"
import { describeOperator } from "./operator.ts"

onPostgres("on PostgreSQL", (stores) => describeOperator("the dashboard", stores, ...allSuites))
