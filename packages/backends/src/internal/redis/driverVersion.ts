/**
 * Loads `@redis/client`, and refuses a version before 6.3. An application may have installed any version. An older
 * client has no event `terminated`, so a store would not notice that it has lost a subscription, and would wait for
 * pushes that never come.
 */
import type * as Redis from "@redis/client"
import { Refusal, textOf } from "./redisError.ts"
import { loadRedis } from "./redisPackage.ts"

const needsDriver = (found: string): Refusal =>
  new Refusal(
    "misaddressed",
    `It needs version 6.3 or later of the package @redis/client (${found}). Nothing was opened. Run: npm install @redis/client@6`
  )

/**
 * The package exports no version, and a bundle has no `package.json`. But 6.3 is also the first version that can destroy
 * a client that is not connected, which a store needs as well.
 */
export const refuseOldClient = (client: { destroy(): void }): void => {
  try {
    client.destroy()
  } catch {
    throw needsDriver("this client is older")
  }
}

/** Rejects with a `Refusal` if the package is missing or too old. */
export const loadDriver = async (): Promise<typeof Redis> => {
  const redis = await loadRedis().catch((error: unknown) => Promise.reject(needsDriver(textOf(error))))
  // Versions before 6 don't export the class.
  refuseOldClient(redis.RedisClient === undefined ? redis.createClient() : new redis.RedisClient({}))
  return redis
}
