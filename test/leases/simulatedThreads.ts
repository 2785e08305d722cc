/**
 * Runs `JobThreads.serve` in a fiber, because real threads don't keep simulated time. Each message passes through JSON,
 * as to a child process, so that no error keeps its class. `test/jobs/threads.processes.test.ts` has real threads.
 */
import { Effect, Queue } from "effect"
import { Worker, WorkerRunner } from "effect/workers"
import { JobThreads } from "@weft/domain"
import type { Step } from "../outages/table.ts"

export type JobHandler = (value: any, run: any) => Step

const receive = (inbox: Queue.Queue<string>, handle: (message: any) => Effect.Effect<unknown, unknown, any> | void) =>
  Effect.forever(
    Effect.flatMap(Queue.take(inbox), (json) => Effect.forkChild(handle(JSON.parse(json)) ?? Effect.void))
  ) as Effect.Effect<never>

const spawn = Effect.fnUntraced(function* (serve: Step) {
  const [toThread, fromThread] = [yield* Queue.unbounded<string>(), yield* Queue.unbounded<string>()]
  const sendUnsafe = (_: number, message: unknown) => void Queue.offerUnsafe(fromThread, JSON.stringify(message))
  const runner: WorkerRunner.WorkerRunner<any, any> = {
    run: (handle) => receive(toThread, (message) => handle(0, message)),
    send: (port, message) => Effect.sync(() => sendUnsafe(port, message)),
    sendUnsafe
  }
  const thread = Effect.provideService(serve, WorkerRunner.WorkerRunnerPlatform, {
    start: () => Effect.succeed(runner)
  })
  const worker: Worker.Worker<any, any> = {
    send: (message) => Effect.asVoid(Queue.offer(toThread, JSON.stringify(message))),
    run: (handle) => Effect.andThen(Effect.forkChild(thread), receive(fromThread, handle)) as Effect.Effect<never>
  }
  return worker
})

/** Returns a handler that runs `handler` in threads, which have `queue` as their declaration. */
export const inThreads = (queue: any, handler: JobHandler): Effect.Effect<JobHandler, never, any> =>
  JobThreads.handler(queue).pipe(
    Effect.provideService(Worker.WorkerPlatform, { spawn: () => spawn(JobThreads.serve(queue, handler as never)) }),
    Effect.provideService(Worker.Spawner, () => {})
  )
