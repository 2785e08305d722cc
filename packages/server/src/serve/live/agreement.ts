/**
 * Gives a subscriber a consistent snapshot: finds one version of the store at which a result of each of its queries is
 * valid (holds). Queries run independently, for many subscribers, and not every store can read at an earlier version.
 * So there are three steps, each rarer than the last:
 *
 * 1. Take each query's latest result, and validate the older results at the version of the newest.
 * 2. Rerun the queries whose results are not valid at that version.
 * 3. With busy writers, step 2 might never end. So take the queries that keep changing, and run them all in one
 * transaction.
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import { type WithPermit, runQuery } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import { maxHoldMillis } from "../../protocol/live/liveFrames.ts"
import type { PartitionWatch } from "../outages/PartitionWatch.ts"
import { behindError } from "../outages/presentOf.ts"
import { Result, type SharedQuery } from "./SharedQuery.ts"

export interface Agreement {
  readonly version: number
  /** On a server with partitions, the version of each store that has responded (`PartitionVersions.ts`). */
  readonly partitions?: ReadonlyMap<PartitionWatch, number> | undefined
  /** A *late* query, whose run takes too long, has no result, or one that does not hold at `version`. */
  readonly results: ReadonlyMap<SharedQuery, Result>
  /** The queries whose results don't hold at `version`. */
  readonly behind: ReadonlyArray<SharedQuery>
  /**
   * Whether the subscriber must make another frame without being woken. A query whose own result is outdated, and that
   * is not running, does not watch the store, and so would not wake it.
   */
  readonly isOutdated: boolean
}

type Results = ReadonlyArray<Result>

/**
 * Runs several queries in one transaction (step 3). Subscribers that ask for the same queries at the same time share
 * it.
 */
export class JointRuns {
  private readonly running = new Map<string, Fiber.Fiber<Results | undefined>>()

  /** Returns a result for each of the sorted queries, or `undefined` if that takes too long or the store fails. */
  run(queries: ReadonlyArray<SharedQuery>, withPermit: WithPermit): Effect.Effect<Results | undefined> {
    const key = JSON.stringify(queries.map((query) => query.key))
    const known = this.running.get(key)
    if (known !== undefined) return Fiber.join(known)
    const { context, store } = queries[0]!.setting
    const bodies = Effect.forEach(queries, ({ body }) => body, { concurrency: "unbounded" })
    const results = Effect.flatMap(
      withPermit(runQuery(bodies, store, { label: "live queries" })),
      ({ attempt, value, version }) =>
        Effect.forEach(queries, (query, i) =>
          Effect.map(query.textOf(value[i]!), (text) => new Result(text, version, attempt.clockMillis))
        )
    )
    const limited = Effect.catchCause(Effect.timeout(results, maxHoldMillis), () => Effect.undefined)
    const fiber = Effect.runForkWith(context as Context.Context<any>)(limited)
    this.running.set(key, fiber)
    fiber.addObserver(() => this.running.delete(key))
    return Fiber.join(fiber)
  }
}

const byKey = (a: SharedQuery, b: SharedQuery): number => (a.key < b.key ? -1 : 1)

/**
 * `agree` needs at most one pass for each query, plus this many. It uses them all only if the store's version goes
 * back.
 */
const sparePasses = 8

/**
 * Calls `begin` for all queries, and returns their waits. Nothing is awaited before all have begun, so that their reads
 * go to the store together.
 */
const waitsOf = (queries: Iterable<SharedQuery>, begin: (query: SharedQuery) => Effect.Effect<void> | undefined) => {
  const waits: Array<Effect.Effect<void>> = []
  for (const query of queries) {
    const wait = begin(query)
    if (wait !== undefined) waits.push(wait)
  }
  return waits
}

/** Returns results at a version that is not below `minVersion`, which the store must have reached. */
export function* agree(
  queries: ReadonlySet<SharedQuery>,
  minVersion: number,
  runJointly: (queries: ReadonlyArray<SharedQuery>) => Effect.Effect<Results | undefined>
): Effect.fn.Return<Agreement, StoreError> {
  const results = new Map<SharedQuery, Result>()
  const all = [...queries]
  const late: Array<SharedQuery> = []
  let contended: Array<SharedQuery> = []
  let needsRun: Iterable<SharedQuery> = queries
  let version = minVersion
  let millis = -1
  let hasFailed = false
  const isBehind = (query: SharedQuery) => {
    const result = results.get(query)
    if (result === undefined) return false
    return result.until < version || (late.includes(query) ? result.hasExpired() : result.hasExpired(millis))
  }
  const moveToNewest = () => {
    for (const { atMillis, from } of results.values()) {
      version = Math.max(version, from)
      millis = Math.max(millis, atMillis)
    }
  }
  for (let pass = 0; pass < queries.size + sparePasses; pass++) {
    if (pass < 2) {
      for (const wait of waitsOf(needsRun, (query) => query.refresh())) yield* wait
      for (const query of needsRun) {
        if (query.result !== undefined) results.set(query, query.result)
        if (query.isLate) late.push(query)
      }
    } else {
      contended = [...new Set([...contended, ...needsRun])].toSorted(byKey)
      const joint = yield* runJointly([...contended])
      hasFailed ||= joint === undefined
      if (joint === undefined) late.push(...contended.splice(0))
      else for (const [i, query] of contended.entries()) results.set(query, joint[i]!)
    }
    moveToNewest()
    const wanted = version
    // Try twice. The first `extend` may join a request to the store that another subscriber has sent earlier, and get a
    // version that is too old. The second one is sent after this pass has begun.
    for (let asks = 0; asks < 2 && all.some(isBehind); asks++) {
      const extend = (query: SharedQuery) =>
        isBehind(query) ? query.extend(results.get(query)!, version, millis) : undefined
      for (const wait of waitsOf(queries, extend)) yield* wait
      moveToNewest()
    }
    const behind = all.filter(isBehind)
    if (behind.every((query) => late.includes(query))) {
      const isOutdated = hasFailed || contended.some(({ result }) => result?.isOutdated !== false)
      return { version, results, behind, isOutdated }
    }
    // The store confirms a result only for its present version, which may be beyond `wanted`. Such a result raises
    // `version`, and would do so again in the next pass, leaving the others behind each time. So its query also counts
    // as missing, and runs again with them.
    needsRun = all.filter(
      (query) => !late.includes(query) && (behind.includes(query) || (results.get(query)?.from ?? -1) > wanted)
    )
  }
  return yield* behindError(version)
}
