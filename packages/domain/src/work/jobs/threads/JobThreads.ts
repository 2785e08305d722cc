/**
 * `JobThreads`: runs the handlers of a job queue in threads. A CPU-bound handler then doesn't block its process, which
 * could otherwise miss its heartbeats and lose its lease.
 *
 * ```ts
 * // Import the same queue in both files. In the file of the thread:
 * JobThreads.serve(videos, convert).pipe(Effect.provide(NodeWorkerRunner.layer), NodeRuntime.runMain)
 *
 * // In the worker's process:
 * const threads = NodeWorker.layer(() => new Worker(new URL("./convert.js", import.meta.url)))
 * const inThread = yield* Effect.provide(JobThreads.handler(videos), threads)
 * yield* videos.worker(inThread, { concurrency: 4 })
 * ```
 *
 * The worker's process keeps the jobs and talks to the store. A thread needs no store. Values, results and errors pass
 * between them by the queue's Schemas.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Queue from "effect/Queue"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Worker from "effect/workers/Worker"
import type { WorkerError } from "effect/workers/WorkerError"
import * as WorkerRunner from "effect/workers/WorkerRunner"
import { inMillis } from "../../../backend/input/durations.ts"
import type { NoPromise } from "../../../backend/input/promises.ts"
import { StoreError } from "../../../backend/StoreError.ts"
import { asHandler, attemptAnnotations } from "../../../data/leases/asHandler.ts"
import * as Description from "../../../data/collections/base/Description.ts"
import { describeCause, messageOf, RemoteFailure } from "../../../data/leases/describeCause.ts"
import * as JsonCodec from "../../../data/schema/json/JsonCodec.ts"
import { finiteMillis, invalidJobInput } from "../stored/newJob.ts"
import { LeaseLost } from "../../../data/leases/LeaseLost.ts"
import type { DJobs, Run } from "../types/JobTypes.ts"
import { Backoffs, type Job, type Retry } from "../worker/Backoffs.ts"
import { Decided, sendable } from "../../../data/leases/Decided.ts"
import { type Attempt, attemptKey, type WithAttempt } from "../worker/decisions.ts"
import { type Call, codecsOf, type Outcome, type FromThread, type Json, type ToThread } from "./messages.ts"
import { callSite, Definition } from "../../../stm/interop/Definition.ts"

/**
 * The part of `Run` that a handler in a thread gets. The thread has no store. It sends each call to the worker's
 * process, where the call is a transaction of its own.
 */
export type ThreadRun<R = never, C = unknown> = Pick<
  Run<unknown, R, C>,
  | "attempts"
  | "check"
  | "checkpoint"
  | "id"
  | "idempotencyKey"
  | "name"
  | "postpone"
  | "progress"
  | "queue"
  | "saveCheckpoint"
  | "scheduledMillis"
>

/** How long an interrupted thread has for its finalizers, unless `Worker.CloseTimeout` is provided. */
const defaultCloseTimeout = Duration.seconds(1)

/** The JSON codec for the errors that the worker's process sends back to a thread. */
const CallError = /* @__PURE__ */ JsonCodec.of(/* @__PURE__ */ Schema.Union([LeaseLost, StoreError]))

/** One thread, as its worker sees it. */
interface Thread {
  readonly send: (message: ToThread) => Effect.Effect<void, WorkerError>
  /** Its messages. Fails when the thread has ended. */
  readonly inbox: Queue.Queue<FromThread, WorkerError>
  /** Interrupting this fiber ends the thread. */
  readonly fiber: Fiber.Fiber<unknown, unknown>
}

/**
 * A `WorkerError` does not show what its thread has thrown. This adds that for the logs, and for the job's failures.
 */
const crashed = (error: WorkerError): Effect.Effect<never, WorkerError> => {
  const thrown = Cause.die(error.reason.cause ?? error.message)
  const message = `The handler's thread crashed. ${messageOf(thrown)}`
  const annotation = Context.make(RemoteFailure, { message, cause: describeCause(thrown) })
  return Effect.failCause(Cause.annotate(Cause.fail(error), annotation))
}

/** Does what a thread has asked for. Returns the JSON of the response, if there is one. */
const handleCall = <R>(
  call: Call,
  run: ThreadRun<R, any> & WithAttempt,
  checkpoints: Json
): Effect.Effect<unknown, LeaseLost | StoreError, R> => {
  switch (call._tag) {
    case "Progress":
      return run.progress(call.progress)
    case "Postpone":
      return run.postpone(call.delayMillis)
    case "Check":
      return run.check
    case "Attempt":
      return run[attemptKey]?.attempt() ?? Effect.void
    case "SaveCheckpoint":
      return Effect.flatMap(decode(checkpoints, call.checkpoint), run.saveCheckpoint)
    case "Checkpoint":
      return Effect.flatMap(run.checkpoint, (saved) =>
        Option.isSome(saved) ? encode(checkpoints, saved.value) : Effect.void
      )
  }
}

/** Sends a job to a thread, and handles its calls until its handler has ended. */
const runIn = Effect.fnUntraced(function* <R>(
  thread: Thread,
  value: unknown,
  run: ThreadRun<R, any>,
  checkpoints: Json
) {
  const { attempts, id, idempotencyKey, name, queue, scheduledMillis } = run
  yield* thread.send({ _tag: "Run", queue, id, idempotencyKey, name, attempts, scheduledMillis, value })
  for (;;) {
    const message = yield* Queue.take(thread.inbox)
    if (message._tag === "Succeeded" || message._tag === "Failed") return message
    const reply = yield* Effect.result(handleCall(message, run, checkpoints))
    const fields =
      reply._tag === "Success" ? { value: reply.success } : { error: yield* encode(CallError, reply.failure) }
    yield* thread.send({ _tag: "Reply", call: message.call, ...fields })
  }
})

/**
 * Returns a handler that runs each job in a thread, where `serve` must run. Pass it to `worker` or `process`, even in a
 * remote client. It starts a thread whenever none is idle, so `concurrency` limits their number. They end with the
 * scope.
 *
 * If the handler is interrupted, by a cancel, a timeout or the end of its worker, its thread ends. The thread has
 * one second for its finalizers (`Worker.CloseTimeout`), and is then stopped by force, even in an endless loop.
 *
 * The handler fails with the errors that match the queue's `error` Schema, and with `WorkerError` if its thread has
 * crashed. Any other error in the thread becomes a defect with the same name and message. The queue's `retry` runs in
 * the thread, so it gets the original error.
 */
export const handler = <A, B, F, C>(
  queue: DJobs<A, B, any, F, C>
): Effect.Effect<
  <R>(value: A, run: ThreadRun<R, C>) => Effect.Effect<B, F | WorkerError, R>,
  never,
  Scope.Scope | Worker.Spawner | Worker.WorkerPlatform
> =>
  Effect.gen(function* () {
    const codecs = codecsOf(queue)
    const platform = yield* Worker.WorkerPlatform
    const scope = yield* Effect.scope
    const context = yield* Effect.context<Worker.Spawner>()
    const closeTimeout = context.mapUnsafe.has(Worker.CloseTimeout.key)
      ? Context.get(context, Worker.CloseTimeout)
      : defaultCloseTimeout
    // A thread outlives the job that has started it, so it must not get the span or the scheduler of that job.
    const fork = Effect.runForkWith(Context.add(context, Worker.CloseTimeout, closeTimeout))
    const idle = new Set<Thread>()
    let spawned = 0
    const spawn: Effect.Effect<Thread, WorkerError> = Effect.gen(function* () {
      const worker = yield* platform.spawn<FromThread, ToThread>(spawned++)
      const inbox = yield* Queue.unbounded<FromThread, WorkerError>()
      const received = Effect.catch(
        worker.run((message) => Queue.offer(inbox, message)),
        crashed
      )
      const fiber = Fiber.runIn(fork(received), scope)
      const thread: Thread = { send: worker.send, inbox, fiber }
      fiber.addObserver((exit) => {
        idle.delete(thread)
        if (Exit.isFailure(exit)) Queue.failCauseUnsafe(inbox, exit.cause)
      })
      return thread
    }).pipe(Effect.provideService(Worker.Spawner, Context.get(context, Worker.Spawner)))
    const acquire = Effect.suspend(() => {
      const [thread] = idle
      return thread !== undefined && idle.delete(thread) ? Effect.succeed(thread) : spawn
    })
    // A thread is reused only if it has reported the end of its handler, and is still alive. Otherwise it is ended.
    const release = (thread: Thread, exit: Exit.Exit<Outcome, unknown>) =>
      Exit.isSuccess(exit) && thread.fiber.pollUnsafe() === undefined
        ? Effect.sync(() => void idle.add(thread))
        : Fiber.interrupt(thread.fiber)
    const resultOf = (outcome: Outcome): Effect.Effect<B, F> => {
      if (outcome._tag === "Succeeded") return decode(codecs.result ?? Schema.Any, outcome.result)
      const { cause, decided, error, message, name } = outcome
      const annotation = Context.make(RemoteFailure, { message, cause })
      const defect = Object.assign(new Error(message.replace(`${name}: `, "")), { name, stack: cause })
      return Effect.flatMap(
        error === undefined ? Effect.succeed(Cause.die(defect)) : Effect.map(decode(codecs.error, error), Cause.fail),
        (own: Cause.Cause<F>) => {
          const all = decided && Context.add(annotation, Decided, { ...decided, error: Cause.squash(own) })
          return Effect.failCause(Cause.annotate(own, all ?? annotation))
        }
      )
    }
    return (value, run) =>
      Effect.flatMap(encode(codecs.value, value), (json) =>
        Effect.flatMap(
          Effect.acquireUseRelease(acquire, (thread) => runIn(thread, json, run, codecs.checkpoint), release),
          resultOf
        )
      )
  })

/** The two sides have the same Schemas, so JSON that does not match them is a defect. */
const decode = (codec: Json, json: unknown) => Effect.orDie(Schema.decodeEffect(codec)(json))

const encode = (codec: Json, value: unknown) => Effect.orDie(Schema.encodeEffect(codec)(value))

type Failed = Extract<Outcome, { _tag: "Failed" }>

const outcomeOf = (errors: Json, cause: Cause.Cause<unknown>, decided: Failed["decided"]): Effect.Effect<Outcome> => {
  const error = Cause.squash(cause)
  const typed = Cause.hasFails(cause) ? Effect.option(Schema.encodeEffect(errors)(error)) : Effect.succeedNone
  return Effect.map(typed, (json) => ({
    _tag: "Failed",
    error: Option.getOrUndefined(json),
    name: error instanceof Error ? error.name : "Error",
    message: messageOf(cause),
    cause: describeCause(cause),
    decided
  }))
}

type Reply = Extract<ToThread, { _tag: "Reply" }>

type CallWorker = (request: Call) => Effect.Effect<unknown, LeaseLost | StoreError>

/** Returns a function that runs the queue's `retry` in this thread. Without one, the worker's process decides. */
const deciderOf = <A>(queue: { readonly name: string }) => {
  const retry = Description.of(queue)?.retry as Retry<A> | undefined
  const backoffs = retry && new Backoffs(queue.name, retry)
  let failures = 0
  return Effect.fnUntraced(function* (job: Job<A>, call: CallWorker, cause: Cause.Cause<unknown>) {
    if (backoffs === undefined || Option.isNone(job.value)) return undefined
    // A `ThreadRun` that no worker has made has no attempt.
    const attempt = (yield* Effect.orDie(call({ _tag: "Attempt" }))) as Attempt | undefined
    if (attempt === undefined) return undefined
    // A handler may call the thread several times in one run, and each error needs its own decision.
    const decision = yield* backoffs.decide(job, { ...attempt, run: String(++failures) }, cause)
    return { decision: sendable(decision), run: attempt.run }
  })
}

/** Makes the methods of a `ThreadRun`, which ask the worker's process. */
const methodsOf = <C>(
  call: CallWorker,
  checkpoints: Json
): Omit<ThreadRun<never, C>, "attempts" | "id" | "idempotencyKey" | "name" | "queue" | "scheduledMillis"> => ({
  progress: (progress) =>
    Schema.is(Schema.Json)(progress)
      ? Effect.asVoid(call({ _tag: "Progress", progress }))
      : Effect.fail(invalidJobInput("The progress of a job must be JSON")),
  postpone: (delay) =>
    Effect.flatMap(inMillis("A delay", delay), (millis) =>
      Effect.asVoid(call({ _tag: "Postpone", delayMillis: finiteMillis(millis) }))
    ),
  check: Effect.asVoid(call({ _tag: "Check" })),
  checkpoint: Effect.flatMap(call({ _tag: "Checkpoint" }), (json) =>
    json === undefined ? Effect.succeedNone : Effect.asSome(decode(checkpoints, json))
  ),
  saveCheckpoint: (given) =>
    Effect.matchEffect(Schema.encodeEffect(checkpoints)(given), {
      onFailure: ({ message }) => Effect.fail(invalidJobInput(`A checkpoint does not match its Schema: ${message}`)),
      onSuccess: (checkpoint) => Effect.asVoid(call({ _tag: "SaveCheckpoint", checkpoint }))
    })
})

/**
 * Runs the jobs that `handler` sends to this thread, until the worker's process ends the thread. Call it in the
 * thread's entry file. Provide it the services of `run`, and those that the queue's Schemas need.
 *
 * - Errors: `WorkerError` if the thread can't communicate with its process.
 */
export const serve = <A, B, C, E, R, B2 extends B = B>(
  queue: DJobs<A, B, any, any, C>,
  run: (value: A, run: ThreadRun<never, C>) => Effect.Effect<B2, E, R> & NoPromise<B2>
): Effect.Effect<void, WorkerError, Exclude<R, Scope.Scope> | WorkerRunner.WorkerRunnerPlatform> => {
  const definition = Definition.ofHandler(queue.name, run, callSite())
  return Effect.gen(function* () {
    const codecs = codecsOf(queue)
    const runner = yield* (yield* WorkerRunner.WorkerRunnerPlatform).start<FromThread, ToThread>()
    const replies = new Map<number, Deferred.Deferred<Reply>>()
    const decide = deciderOf<A>(queue)
    let calls = 0
    const runJob = (port: number, job: Extract<ToThread, { _tag: "Run" }>) => {
      const { attempts, id, queue: name, scheduledMillis, value } = job
      let hasEnded = false
      let decoded = Option.none<A>()
      const call: CallWorker = (request) =>
        Effect.gen(function* () {
          // A fiber that has outlived its handler would otherwise change the next job of this thread.
          if (hasEnded)
            return yield* new LeaseLost({ id, message: `The handler of job "${id}" has ended. Nothing was done` })
          const reply = Deferred.makeUnsafe<Reply>()
          replies.set(++calls, reply)
          runner.sendUnsafe(port, { ...request, call: calls })
          const { error, value: result } = yield* Deferred.await(reply)
          return error === undefined
            ? result
            : yield* Effect.fail<LeaseLost | StoreError>(yield* decode(CallError, error))
        })
      const succeeded = Effect.gen(function* () {
        if (name !== queue.name)
          return yield* Effect.die(new Error(`This thread serves the job queue "${queue.name}", and not "${name}"`))
        decoded = Option.some(yield* decode(codecs.value, value))
        const handled = run(Option.getOrThrow(decoded), {
          queue: name,
          id,
          idempotencyKey: job.idempotencyKey,
          name: job.name,
          attempts,
          scheduledMillis,
          ...methodsOf<C>(call, codecs.checkpoint)
        })
        const result = yield* asHandler(handled, attemptAnnotations(name, job))
        const json = codecs.result && (yield* Schema.encodeEffect(codecs.result)(result))
        return { _tag: "Succeeded", result: json } satisfies Outcome
      })
      const failed = (cause: Cause.Cause<unknown>) =>
        Effect.flatMap(decide({ id, name: job.name, value: decoded }, call, cause), (decided) =>
          outcomeOf(codecs.error, cause, decided)
        )
      return Effect.flatMap(Effect.catchCause(definition.around(succeeded), failed), (outcome) => {
        hasEnded = true
        return runner.send(port, outcome)
      })
    }
    yield* runner.run((port, message) => {
      if (message._tag === "Run") return runJob(port, message)
      Deferred.doneUnsafe(replies.get(message.call)!, Effect.succeed(message))
      replies.delete(message.call)
      return undefined
    })
  })
}
