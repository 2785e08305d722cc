/** Runs the shared tests (laws) of job queues, with `toSql` in place of each `add` outside a transaction. */
import { Clock, Effect, Layer, Schema } from "effect"
import { TestClock } from "effect/testing"
import type { Client } from "pg"
import { afterAll, beforeAll, it } from "vitest"
import * as DJobs from "@weft/domain/DJobs"
import { attemptOf } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import { allJobLaws } from "@weft/domain/test/jobs/allJobLaws"
import { onPostgres } from "../services/onPostgres.ts"
import { connect } from "../services/postgres.ts"
import { locationAt, storeLayer } from "./withSql/support.ts"

let client: Client
let count = 0

/** Prefixes of the names of the laws that can't hold for a job that SQL adds. */
const exempt = [
  // They expect an error of `add` that depends on the store. The relay refuses such a job instead.
  "a schedule doesn't replace a job that is not done",
  "`migrate` converts kept results",
  // An export does not relay, and neither does the end of a child in another queue.
  "large values that share an id stay apart",
  "a parent keeps its delay, and joins its group after its children",
  // A worker completes its jobs without checking the inbox, so the event `Added` may follow `Completed`.
  "events tell the jobs that the store hands to a worker",
  // They have strings that `jsonb` can't hold.
  "the failures of a job outlast a retry and an export",
  "a group with a wrong key or concurrency is refused"
]

/** The laws move a `TestClock`, so the real function takes its time from a setting. */
const useTestClock = `do $$ begin execute replace(
  pg_get_functiondef('weft.add_job'::regproc), 'extract(epoch from clock_timestamp()) * 1000', 'current_setting(''test.millis'')::numeric'
); end $$`

const addBySql = Effect.fnUntraced(function* (jobs: DJobs.DJobs<unknown>, value: unknown, options?: DJobs.AddOptions) {
  const { text, values } = yield* jobs.toSql(value, options)
  const millis = (yield* Clock.currentTimeMillis) + count++ / 1000
  const call = `${text} from set_config('test.millis', '${millis}', true)`
  return String((yield* Effect.promise(() => client.query(call, values))).rows[0].id)
})

/**
 * The laws make their own handles. `DJobs.make` ends by setting a handle's description, so a setter intercepts each of
 * them.
 */
const replaceAdd = () => {
  const prototype = Object.getPrototypeOf(DJobs.make("any", { value: Schema.Int }))
  const description = Symbol.for("@weft/description/collection")
  function set(this: DJobs.DJobs<unknown>, described: unknown) {
    const direct = this.add
    const add = (value: unknown, options?: DJobs.AddOptions) =>
      Effect.flatMap(Effect.all([Store, Effect.fiber]), ([{ capabilities }, fiber]) =>
        capabilities.hasInbox === true && options?.children === undefined && attemptOf(fiber) === undefined
          ? addBySql(this, value, options)
          : direct(value, options)
      )
    Object.defineProperties(this, { add: { value: add }, [description]: { value: described } })
  }
  Object.defineProperty(prototype, description, { set, configurable: true })
  return () => void delete prototype[description]
}

onPostgres("jobs that SQL adds", ({ url }) => {
  beforeAll(async () => {
    await Effect.runPromise(Effect.provide(Effect.void, storeLayer(locationAt(url()))))
    client = await connect(url())
    await client.query(useTestClock)
  })
  beforeAll(replaceAdd)
  afterAll(() => client.end())

  for (const { name, run } of allJobLaws.filter((law) => !exempt.some((start) => law.name.startsWith(start))))
    it(name, () => {
      count = 0
      return Effect.runPromise(
        Effect.scoped(Effect.provide(run, Layer.merge(storeLayer(locationAt(url())), TestClock.layer())))
      )
    })
})
