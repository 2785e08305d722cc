/** The suites of the domain on a Redis server. */
import { onRedis } from "../services/onRedis.ts"
import { storeSuites } from "../services/storeSuites.ts"

onRedis("on Redis", ({ address }) => storeSuites(address))
