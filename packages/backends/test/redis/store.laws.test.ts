/** Runs the shared suites for collections, sessions, locks and coordination on a Redis server. */
import { onRedis } from "../services/onRedis.ts"
import { storeSuites } from "../services/storeSuites.ts"

onRedis("on Redis", ({ address }) => storeSuites(address))
