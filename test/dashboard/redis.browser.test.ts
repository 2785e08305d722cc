import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { allSuites } from "./allSuites.ts"
import { describeOperator } from "./operator.ts"

onRedis("on Redis", (stores) => describeOperator("the dashboard", stores, ...allSuites))
