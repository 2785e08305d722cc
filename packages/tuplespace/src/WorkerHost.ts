/**
 * Runs one worker in a thread or process that `WorkerRuntimes` has started. Call `serve` in the module whose path you
 * pass to `WorkerRuntimes`. A worker process exits immediately if its parent process is gone.
 *
 * ```ts
 * await WorkerHost.serve([fold], Store.layer(FileBackend.layer({ path: process.argv[2]! })))
 * ```
 */
import * as WorkerThreads from "node:worker_threads"
import * as Cause from "effect/Cause"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import type * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import { toDefect, makeRefusal, type RunOutcome, runJob } from "./workers/workerJobs.ts"
import { ToWorker, type ToSupervisor } from "./workers/workerMessages.ts"
import type * as Worker from "./Worker.ts"

/** Runs the worker that the supervisor chooses from `workers`. Resolves when it has ended. */
export const serve = async <const W extends Worker.Any, E>(
  workers: ReadonlyArray<W>,
  layer: Layer.Layer<Exclude<Worker.ServicesOf<W>, Worker.Evaluator>, E>
): Promise<void> => {
  const connection = connect()
  /** The calls without a reply, by number. */
  const calls = new Map<number, Deferred.Deferred<void, Worker.WorkerRefused>>()
  let callCount = 0
  let fiber: Fiber.Fiber<RunOutcome, unknown> | undefined
  let isStopped = false
  const start = (worker: string, input: unknown) =>
    Effect.suspend(() => {
      const call = callCount++
      const reply = Deferred.makeUnsafe<void, Worker.WorkerRefused>()
      calls.set(call, reply)
      connection.send({ _tag: "Start", call, worker, input })
      return Effect.ensuring(
        Deferred.await(reply),
        Effect.sync(() => calls.delete(call))
      )
    })
  const ended = new Promise<void>((resolve) => {
    connection.listen((message) => {
      if (message._tag === "Run") {
        const worker = workers.find(({ name }) => name === message.worker)
        const run: Effect.Effect<RunOutcome, unknown> =
          worker === undefined
            ? Effect.succeed(toDefect(new Error(`The module of the worker process doesn't serve "${message.worker}"`)))
            : // The layer has what the workers need.
              Effect.provide(
                runJob({ worker, input: message.input, start }) as Effect.Effect<RunOutcome, never, any>,
                layer as Layer.Layer<any, E>
              )
        fiber = Effect.runFork(run)
        fiber.addObserver((exit) => {
          if (isStopped) connection.send({ _tag: "Stopped" })
          else connection.send(Exit.isSuccess(exit) ? exit.value : toDefect(Cause.squash(exit.cause)))
          resolve()
        })
      } else if (message._tag === "Stop") {
        isStopped = true
        if (fiber === undefined) resolve()
        else fiber.interruptUnsafe()
      } else {
        const reply = calls.get(message.call)
        if (reply === undefined) return
        const exit =
          message._tag === "Started"
            ? Exit.void
            : Exit.fail(makeRefusal(message.worker, message.reason, message.message))
        Deferred.doneUnsafe(reply, exit)
      }
    })
  })
  connection.send({ _tag: "Ready" })
  await ended
  connection.close()
}

/** The connection to the supervisor. */
interface Connection {
  readonly send: (message: ToSupervisor) => void
  readonly listen: (onMessage: (message: ToWorker) => void) => void
  readonly close: () => void
}

const connect = (): Connection => {
  const port = WorkerThreads.parentPort
  if (port !== null) {
    return {
      send: (message) => port.postMessage(message),
      listen: (onMessage) => void port.on("message", decodeFor(onMessage)),
      close: () => port.close()
    }
  }
  if (process.send === undefined) {
    throw new Error("WorkerHost.serve only works in a thread or process that WorkerRuntimes has started")
  }
  const exitAsOrphan = (): never => process.exit(1)
  process.on("disconnect", exitAsOrphan)
  return {
    send: (message) => void process.send?.(message),
    listen: (onMessage) => void process.on("message", decodeFor(onMessage)),
    close: () => {
      process.off("disconnect", exitAsOrphan)
      process.disconnect!()
    }
  }
}

const decodeFor =
  (onMessage: (message: ToWorker) => void) =>
  (message: unknown): void => {
    const decoded = Schema.decodeUnknownExit(ToWorker)(message)
    if (Exit.isSuccess(decoded)) onMessage(decoded.value)
  }
