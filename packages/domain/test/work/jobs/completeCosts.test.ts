/** Counts what a run costs whose handler completes its job by `run.complete`, as each run of a workflow does. */
import { Effect } from "effect"
import { describe, expect } from "vitest"
import type { CommitRequest } from "../../../src/core/commits/Commit.ts"
import { DJobs, Tx } from "../../../src/index.ts"
import { cells, mails, minute, second, test, untilIdle, value, warmUp, type World } from "./workerWorld.ts"

const completing = (_: string, run: DJobs.Run) => Tx.transact(run.complete())
const names = (count: number) => Array.from({ length: count }, (_, i) => ({ value: `${i}` }))

describe("after `run.complete`,", () => {
  test("the next take names no job, so PostgreSQL can store it on its fast path", function* ({ open, run }) {
    const worker = yield* open
    const requests: Array<CommitRequest> = []
    worker.state.refuses = (request) => requests.push(request) < 0
    yield* run(mails.addMany(names(40)))
    yield* Effect.andThen(Effect.forkScoped(worker.run(mails.worker(completing))), Effect.sleep(5 * second))
    const takes = requests.filter(({ writes }) => writes.some((it) => it._tag === "Take" && it.to !== undefined))
    expect(takes.length).toBeGreaterThanOrEqual(40)
    expect(takes.flatMap(({ reads }) => reads).filter(({ key }) => key.startsWith(cells.lists.active))).toEqual([])
  })

  const callsOfJob = ({ callsIn, run }: World, millis: number) =>
    callsIn(Effect.andThen(run(mails.add("a")), Effect.sleep(millis)))

  test("a worker with free slots does not read the job again", function* (world) {
    yield* world.start(mails.worker(completing, { concurrency: 4 }))
    yield* world.run(warmUp)
    expect(yield* callsOfJob(world, 200)).toEqual({ commits: 3, reads: 0 })
  })

  for (const concurrency of [1, 4])
    test(`a worker with a concurrency of ${concurrency} closes its session, and parks`, function* (world) {
      yield* world.start(mails.worker(completing, { concurrency }))
      yield* Effect.andThen(world.run(warmUp), untilIdle)
      expect([yield* callsOfJob(world, minute), yield* world.sessionCells]).toEqual([{ commits: 4, reads: 4 }, 0])
    })

  test("a worker of a queue with a limit does not read the job again", function* (world) {
    const limited = DJobs.make("mails", { value, maxActive: 2 })
    yield* world.start(limited.worker(completing))
    yield* world.run(warmUp)
    expect(yield* callsOfJob(world, 200)).toEqual({ commits: 5, reads: 2 })
  })

  test("`process` does not read the job again", function* ({ callsIn, run }) {
    yield* run(Effect.andThen(mails.addMany(names(2)), mails.process(completing)))
    expect(yield* callsIn(run(mails.process(completing)))).toEqual({ commits: 2, reads: 2 })
  })

  test("a worker completes a job whose handler has undone the call", function* ({ run, start }) {
    const undoing = (_: string, job: DJobs.Run) =>
      Effect.ignore(Tx.transact(Effect.andThen(job.complete(), Effect.fail("undone"))))
    yield* start(mails.worker(undoing))
    yield* Effect.andThen(run(mails.add("a")), Effect.sleep(second))
    expect(yield* run(mails.counts)).toMatchObject({ active: 0, waiting: 0 })
  })
})
