/** The one loop that retries calls to Ceph. Only a commit has its own, because it must validate again before each try. */
import { setTimeout as sleep } from "node:timers/promises"
import { outcomeOf } from "./radosError.ts"

/** Backoff before a call is retried, in milliseconds. */
const retryMillis = 50

/**
 * Makes a call that resolves to a value or a result code. While its outcome is unknown, as after a timeout, makes it
 * again, at most `retries` times. The call gets the number of earlier tries. Resolves to the last result.
 */
export const retry = async <A>(retries: number, call: (tries: number) => Promise<A | number>): Promise<A | number> => {
  for (let tries = 0; ; tries++) {
    const result = await call(tries)
    if (typeof result !== "number" || outcomeOf(result) !== "unknown" || tries >= retries) return result
    await sleep(retryMillis)
  }
}
