/** Steps that the tests of groups and flows share. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import type * as DJobs from "../../../src/work/jobs/DJobs.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import { waitUntil } from "./jobLaws.ts"

type Jobs<A = any> = DJobs.DJobs<A, any, Store>

/** Checks the state of each job. `undefined`: there is none. */
export const expectStates = (jobs: Jobs, expected: Readonly<Record<string, DJobs.State | undefined>>) =>
  Effect.map(
    Effect.forEach(Object.keys(expected), (id) =>
      Effect.map(jobs.get(id), (job) => [id, Option.getOrUndefined(job)?.state] as const)
    ),
    (found) => assert.deepEqual(Object.fromEntries(found), expected)
  )

/** Waits until a job has a state. `undefined`: until it is gone. */
export const waitForState = (jobs: Jobs, id: string, state: DJobs.State | undefined) =>
  waitUntil(
    `job ${id} is ${state ?? "gone"}`,
    Effect.map(jobs.get(id), (job) => Option.getOrUndefined(job)?.state === state)
  )

/** Completes jobs until none waits. Returns their ids in that order. */
export const drain = <A>(jobs: Jobs<A>, resultOf: (value: A) => unknown = () => undefined) =>
  Effect.gen(function* () {
    const ids: Array<string> = []
    while ((yield* jobs.counts).waiting > 0)
      yield* jobs.process((value, { id }) =>
        Effect.sync(() => {
          ids.push(id)
          return resultOf(value)
        })
      )
    return ids
  })

/** Lets the next job fail once. */
export const failNext = (jobs: Jobs) => Effect.asVoid(Effect.flip(jobs.process(() => Effect.fail("no"))))

/** Checks that an operation is refused for this reason. */
export const expectRefusal = <R>(self: Effect.Effect<unknown, StoreError, R>, tag: string, text: RegExp) =>
  Effect.map(Effect.flip(self), ({ message, reason }) => {
    assert.equal(reason._tag, tag)
    assert.match(message, text)
  })
