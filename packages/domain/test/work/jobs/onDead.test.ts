/**
 * Tests `onDead`, the callback for jobs that have failed permanently: with two releases, with large jobs, and if it
 * hangs. In simulated time.
 */
import { Array, Effect, Logger, Schedule, Schema, type Scope } from "effect"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"

const deaths = DCounter.make("deaths")
const options = { value: Schema.String, retry: Schedule.recurs(0) }
const jobs = DJobs.make("jobs", { ...options, onDead: () => deaths.add(1) })

const simulate = (program: Effect.Effect<void, unknown, Scope.Scope | Store>) => {
  const server = MemoryBackend.make({ limits: { valueBytes: 65_536, requestBytes: 262_144 } })
  const inProcess = Effect.flatMap(FarStore.openProcess(FarStore.remote(server)), ({ run }) => run(program))
  return new Sim().run(Effect.provide(Effect.scoped(inProcess), Logger.layer([])))
}

it("`onDead` runs although the worker that does the queue's timed work lacks the option", () =>
  Effect.gen(function* () {
    for (const release of [jobs, DJobs.make("jobs", options)]) {
      yield* Effect.forkScoped(release.worker(() => Effect.fail("no")))
      yield* Effect.sleep("1 second")
    }
    yield* jobs.addMany(Array.replicate({ value: "" }, 20))
    yield* Effect.sleep("70 seconds")
    expect(yield* deaths.get).toBe(20)
  }).pipe(simulate))

it.each(["process", "worker"])("expired jobs too large for one commit don't block `%s`", (how) =>
  Effect.gen(function* () {
    yield* Effect.replicateEffect(jobs.add("x".repeat(50_000), { startWithin: 1 }), 8)
    yield* jobs.add("in time")
    const seen: Array<string> = []
    const handler = (value: string) => Effect.sync(() => void seen.push(value))
    const processes = Effect.replicateEffect(jobs.process(handler), 8, { concurrency: 8, discard: true })
    yield* Effect.timeoutOption(how === "worker" ? jobs.worker(handler, { concurrency: 8 }) : processes, "5 seconds")
    expect([seen, yield* deaths.get]).toEqual([["in time"], 8])
  }).pipe(simulate)
)

it("an `onDead` that hangs does not block callers of `process` that have a short timeout", () =>
  Effect.gen(function* () {
    const stuck = DJobs.make("jobs", { ...options, onDead: () => Effect.never })
    yield* stuck.addMany([{ value: "bad" }, { value: "good" }])
    yield* Effect.exit(Effect.timeout(stuck.process(Effect.fail), "5 seconds"))
    yield* Effect.sleep("1 minute")
    expect(yield* Effect.timeout(stuck.process(Effect.succeed), "5 seconds")).toBe("good")
  }).pipe(simulate))
