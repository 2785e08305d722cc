import { onRaft } from "../../packages/backends/test/services/onRaft.ts"
import { allSuites } from "./allSuites.ts"
import { describeOperator } from "./operator.ts"

onRaft("on Raft", (stores) => describeOperator("the dashboard", stores, ...allSuites))
