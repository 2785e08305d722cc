/** Runs the shared tests of the transaction engine on Redis. */
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { suite } from "./suite.ts"

onRedis("the engine", ({ address }) => suite("on Redis", address))
