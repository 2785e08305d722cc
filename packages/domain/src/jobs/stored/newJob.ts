/** Makes the id and the record of a new job from the options of `DJobs.add`. Checks the options first. */
import * as DateTime from "effect/DateTime"
import type * as Duration from "effect/Duration"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import { invalidInput, limitExceeded } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { millisOf } from "../../transaction/run/durations.ts"
import { wholeNumber } from "../../transaction/run/numbers.ts"
import { limitsOf } from "../../transaction/run/refusals.ts"
import type { StoreClient } from "../../transaction/engine/StoreClient.ts"
import type { TxView } from "../../transaction/run/TxView.ts"
import type { AddOptions } from "../types/AddTypes.ts"
import type { Group, JobRecord } from "./JobValue.ts"
import { traceOf } from "../worker/observeRun.ts"
import { sharedByCopies } from "../../backend/copies.ts"

/** What one engine has added so far. */
interface AddedJobs {
  /** Unique among all engines. */
  readonly prefix: string
  count: number
  /** The latest time of a transaction that has added or started a job. */
  millis: number
  /** The last result of `uniqueMillis`. */
  lastMillis: number
}

const byEngine = sharedByCopies("addedJobs", () => new WeakMap<object, AddedJobs>())

/** Characters of an engine's name that new ids begin with: 72 random bits. */
const prefixCharacters = 12

/** The smallest difference between two times of the present, in milliseconds: a float64 has 11 bits left for it. */
const stepMillis = 2 ** -11

/** If the time of a transaction is further behind that of another one, the clock was set back. In milliseconds. */
const maxLagMillis = 60_000

/**
 * Characters of an id. The entry of an active job has a longer key than that of a waiting one. If that did not fit, no
 * worker could take the job, nor any behind it.
 */
const maxJobIdCharacters = 1_000

/** Bytes of a key that an id leaves for the rest. This matters on stores with short keys. At most half of the key. */
const reservedKeyBytes = 1_024

/** Characters of the key of a group, for the same reason. */
const maxGroupCharacters = 200

/** Jobs of one group that may run at once. While a group is below its limit, `add` reads a cell for each of them. */
const maxGroupConcurrency = 1_000

/** JSON has no infinity. */
export const finiteMillis = (millis: number): number => Math.min(millis, Number.MAX_VALUE)

/** An error for input that makes no sense. */
export const invalidJobInput = (message: string): StoreError => invalidInput(`${message}. Nothing was done`)

/** An error such as "The id of a job has 1001 characters, and at most 1000 are allowed". */
export const jobLimitExceeded = (
  subject: string,
  unit: string,
  limit: string,
  max: number,
  actual: number
): StoreError => {
  const message = `${subject} ${actual} ${unit}, and at most ${max} are allowed. Nothing was done`
  return limitExceeded(message, { limit, max, actual })
}

/** Throws `StoreError` (`InvalidInput`) unless the time is longer than 0. */
export const timeoutMillisOf = (subject: string, timeout: Duration.Input): number => {
  const millis = millisOf(subject, timeout)
  if (millis <= 0) throw invalidJobInput(`${subject} must be longer than 0 ms, not ${millis}`)
  return finiteMillis(millis)
}

/** Returns `given`. Throws `StoreError` (`InvalidInput`) for other words, which can come from callers without types. */
export const oneOf = <W extends string>(subject: string, words: ReadonlyArray<W>, given: W): W => {
  if (words.includes(given)) return given
  throw invalidJobInput(`${subject} must be "${words.join('" or "')}", not ${JSON.stringify(given)}`)
}

/** Throws `StoreError` (`InvalidInput`), such as "A job cannot start at soon, which is no date". */
export const dateMillis = (refusal: string, given: DateTime.DateTime.Input): number => {
  const date = Option.getOrUndefined(DateTime.make(given))
  if (date === undefined) throw invalidJobInput(`${refusal} at ${String(given)}, which is no date`)
  return date.epochMilliseconds
}

export const groupOf = (given: NonNullable<AddOptions["group"]>): Group => {
  const { concurrency = 1, key } = typeof given === "string" ? { key: given } : given
  if (typeof key !== "string" || !key.isWellFormed())
    throw invalidJobInput(`The key of a group must be a string of whole characters, not ${JSON.stringify(key)}`)
  if (key.length > maxGroupCharacters)
    throw jobLimitExceeded("The key of a group has", "characters", "maxGroupCharacters", maxGroupCharacters, key.length)
  return { key, concurrency: wholeNumber("The concurrency of a group", concurrency, 1, maxGroupConcurrency) }
}

const checkIdLength = (id: string, keyBytes: number): void => {
  if (id.length > maxJobIdCharacters)
    throw jobLimitExceeded("The id of a job has", "characters", "maxJobIdCharacters", maxJobIdCharacters, id.length)
  const maxBytes = Math.max(keyBytes - reservedKeyBytes, keyBytes >> 1)
  // A character has at most three bytes. In a key, a zero has two.
  if (!(id.length * 3 > maxBytes)) return
  const bytes = new TextEncoder().encode(id.replaceAll("\0", "00")).length
  if (bytes > maxBytes) throw jobLimitExceeded("The id of a job has", "bytes", "maxJobIdBytes", maxBytes, bytes)
}

/** Throws `StoreError` (`InvalidInput`, `LimitExceeded`). The id is checked again when it is encoded. */
export const newJob = (tx: TxView, options: AddOptions = {}): { readonly id: string; readonly record: JobRecord } => {
  const { at, delay, group, id, keepResult, maxAttempts, priority = 0, timeout, uniqueFor } = options
  // Wrong types can come from callers without types.
  if (!Number.isFinite(priority))
    throw invalidJobInput(`The priority of a job must be a finite number, not ${priority}`)
  if (id !== undefined) checkIdLength(id, limitsOf(tx).keyBytes)
  if (at !== undefined && delay !== undefined) throw invalidJobInput("Give a job either `at` or `delay`, not both")
  const now = tx.nowMillis()
  let start = delay === undefined ? now : now + millisOf("A delay", delay)
  if (at !== undefined) start = dateMillis("A job cannot start", at)
  const added = addedJobsOf(tx)
  // Jobs that are added in one millisecond start in their order.
  const unique = uniqueMillis(added, now)
  const uniqueUntil =
    uniqueFor === undefined ? undefined : finiteMillis(now + millisOf("The time of uniqueFor", uniqueFor))
  return {
    id: id ?? `${added.prefix}.${added.count++}`,
    record: {
      state: start > now ? "delayed" : "waiting",
      priority,
      added: now,
      ready: start > now ? finiteMillis(start + (unique - added.millis)) : unique,
      uniqueUntil,
      maxAttempts:
        maxAttempts === undefined ? undefined : wholeNumber("maxAttempts", maxAttempts, 1, Number.MAX_SAFE_INTEGER),
      keepResult: keepResult === undefined ? undefined : finiteMillis(millisOf("The time of keepResult", keepResult)),
      trace: traceOf(Fiber.getCurrent()),
      timeout: timeout === undefined ? undefined : timeoutMillisOf("The timeout of a job", timeout),
      group: group === undefined ? undefined : groupOf(group)
    }
  }
}

/** Returns the time at which a job starts now. No other run of this engine has the same. */
export const startMillis = (tx: TxView): number => uniqueMillis(addedJobsOf(tx), tx.nowMillis())

/** Returns the present time, a little later at each call. `now` may be old: a transaction keeps it while it reads. */
const uniqueMillis = (added: AddedJobs, now: number): number => {
  if (now < added.millis - maxLagMillis) added.millis = added.lastMillis = Number.NEGATIVE_INFINITY
  added.millis = Math.max(added.millis, now)
  return (added.lastMillis = Math.max(now, added.lastMillis + stepMillis))
}

const addedJobsOf = ({ store }: TxView): AddedJobs => {
  const engine = store as StoreClient
  let added = byEngine.get(engine)
  if (added === undefined) {
    const never = Number.NEGATIVE_INFINITY
    added = { prefix: engine.clientId.slice(0, prefixCharacters), count: 0, millis: never, lastMillis: never }
    byEngine.set(engine, added)
  }
  return added
}
