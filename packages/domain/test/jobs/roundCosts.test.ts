/** What the rounds of one worker read and write for plain jobs, groups and flows. In simulated time, so counts are exact. */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Scheduler from "effect/Scheduler"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../src/backend/StoreError.ts"
import { JobCells } from "../../src/jobs/stored/JobCells.ts"
import { DJobs, Store, Tx } from "../../src/index.ts"
import { Sim } from "../../testing/Sim.ts"

const jobs = DJobs.make("jobs", { value: Schema.Union([Schema.Int, Schema.String]) })
const { active } = new JobCells(jobs.name).lists
const concurrency = 16
const upTo = (count: number) => Array.from({ length: count }, (_, i) => i)

/** Works off what `fill` adds. Returns each round that completes jobs, with the reads since the round before it. */
const roundsOf = (fill: Effect.Effect<unknown, StoreError, Store>) => {
  const sim = new Sim({ taskMillis: 0.001 })
  const server = MemoryBackend.make()
  const rounds: Array<{ completed: number; reads: number; cells: number; ranges: number }> = []
  let reads = 0
  const backend = Backend.of({
    ...server,
    sync: undefined,
    read: (request) => Effect.suspend(() => (reads++, Effect.delay(server.read(request), 1))),
    commit: (requests) =>
      Effect.suspend(() => {
        for (const { ranges, writes } of requests) {
          const cells = writes.filter((write) => write._tag === "Set" || write._tag === "Delete")
          const completed = cells.filter(({ key }) => key.startsWith(active)).length
          if (completed > 0) rounds.push({ completed, reads, cells: cells.length, ranges: ranges.length })
          reads = 0
        }
        return Effect.delay(server.commit(requests), 1)
      })
  })
  const inNewStore = <A, E>(self: Effect.Effect<A, E, Store>) =>
    Effect.provide(self, Store.layer(Layer.succeed(Backend, backend)))
  const worker = jobs.worker(() => Effect.sleep(20), { concurrency })
  return Effect.gen(function* () {
    yield* inNewStore(Tx.transact(fill))
    yield* inNewStore(Effect.timeoutOption(worker, 200))
    return rounds
  }).pipe(
    Effect.provideService(Clock.Clock, sim.clock),
    Effect.provideService(Scheduler.Scheduler, sim),
    Effect.runPromise
  )
}

it("a round of plain jobs reads nothing, and writes two cells for each", async () => {
  const rounds = await roundsOf(jobs.addMany(upTo(96).map((value) => ({ value }))))
  expect(rounds[2]).toEqual({ completed: 16, reads: 0, cells: 2 * 16, ranges: 0 })
})

it("jobs that are too large for their entries are read together", async () => {
  const rounds = await roundsOf(jobs.addMany(upTo(96).map(() => ({ value: "x".repeat(3_000) }))))
  expect(rounds[2]).toMatchObject({ completed: 16, reads: 2 })
})

it("a job of a group hands its slot on with three more cells, and one read for the round", async () => {
  const rounds = await roundsOf(jobs.addMany(upTo(96).map((value) => ({ value, group: `g${value % 16}` }))))
  expect(rounds[2]).toEqual({ completed: 16, reads: 1, cells: 5 * 16, ranges: 16 })
})

it("a round looks at a parent once, and needs one more read for its last children", async () => {
  const children = jobs.addMany(upTo(64).map((value) => ({ value })))
  const rounds = await roundsOf(
    Effect.flatMap(children, (added) => jobs.add(0, { children: added.map(({ id }) => jobs.ref(id)) }))
  )
  expect(rounds[2]).toEqual({ completed: 16, reads: 1, cells: 4 * 16, ranges: 1 })
  expect(rounds[3]).toMatchObject({ completed: 16, reads: 2, ranges: 1 })
  expect(rounds[4]).toMatchObject({ completed: 1 })
})
