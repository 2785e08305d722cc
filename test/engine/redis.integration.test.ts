import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { suite } from "./suite.ts"

onRedis("the engine", ({ address }) => suite("on Redis", address))
