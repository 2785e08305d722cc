/**
 * Runs a worker of a tuple space. Its input and result are plain data, so they can be sent between threads and
 * processes.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Schema from "effect/Schema"
import { JsonCodec } from "@weft/domain/internal"
import * as Worker from "../Worker.ts"
import { asHandler, errorWithoutSecrets, typedErrorWithoutSecrets } from "@weft/domain/internal/client"

interface Defect {
  readonly _tag: "Defect"
  readonly message: string
  readonly errorClass: string
  readonly trace: string
}

/** How the program of a worker ended. */
export type RunOutcome =
  | { readonly _tag: "Done" }
  /** With a declared error, encoded. */
  | { readonly _tag: "Failed"; readonly error: unknown }
  | Defect

/** How a worker ended: its program ended, or its thread or process did. */
export type Outcome =
  | RunOutcome
  | {
      readonly _tag: "Died"
      readonly message: string
      /** The signal that killed a process. */
      readonly signal?: string | undefined
      readonly exitCode?: number | undefined
    }

/** A worker to run. */
export interface Job {
  readonly worker: Worker.Any
  /** JSON, encoded by the worker's input Schema. */
  readonly input: unknown
  /** Starts another worker for this one. */
  readonly start: (name: string, input: unknown) => Effect.Effect<void, Worker.WorkerRefused>
}

/** Characters of a stack trace to keep. */
const maxTraceLength = 4096

export const makeRefusal = (
  worker: string,
  reason: Worker.WorkerRefused["reason"],
  detail: string
): Worker.WorkerRefused => new Worker.WorkerRefused({ worker, reason, message: `${detail}. No worker was started` })

/** Encodes the input of a worker as JSON. Fails with `WorkerRefused` if it doesn't match the worker's Schema. */
export const encodeInput = (worker: Worker.Any, input: unknown): Effect.Effect<unknown, Worker.WorkerRefused> =>
  Effect.mapError(Schema.encodeUnknownEffect(JsonCodec.of(worker.input))(input), (issue) =>
    makeRefusal(
      worker.name,
      "invalid input",
      `The input of worker "${worker.name}" doesn't match its Schema: ${issue.message}`
    )
  )

/** Runs a worker here, with all its services except for starting others. */
export const runJob = ({ input, start, worker }: Job): Effect.Effect<RunOutcome, never, any> => {
  const evaluator: Worker.Evaluator["Service"] = {
    start: (other, otherInput) =>
      Effect.flatMap(encodeInput(other, otherInput), (encoded) => start(other.name, encoded))
  }
  const decoded = Effect.orDie(Schema.decodeUnknownEffect(JsonCodec.of(worker.input))(input))
  return Effect.flatMap(
    Effect.exit(
      Effect.provideService(
        Effect.flatMap(decoded, (value) => asHandler(worker.run(value), { worker: worker.name })),
        Worker.Evaluator,
        evaluator
      )
    ),
    (exit) => outcomeOf(worker, exit)
  )
}

const outcomeOf = (worker: Worker.Any, exit: Exit.Exit<unknown, unknown>): Effect.Effect<RunOutcome> => {
  if (Exit.isSuccess(exit)) return Effect.succeed({ _tag: "Done" })
  const failed = exit.cause.reasons.find(Cause.isFailReason)
  if (failed === undefined) return Effect.succeed(toDefect(Cause.squash(exit.cause)))
  return Effect.match(
    Schema.encodeUnknownEffect(JsonCodec.of(worker.error))(typedErrorWithoutSecrets(worker.error, failed.error)),
    {
      onSuccess: (error): RunOutcome => ({ _tag: "Failed", error }),
      onFailure: () => toDefect(failed.error)
    }
  )
}

/** Describes an exception as data. */
export const toDefect = (original: unknown): Defect => {
  const thrown = errorWithoutSecrets(original)
  return thrown instanceof Error
    ? {
        _tag: "Defect",
        message: thrown.message,
        errorClass: thrown.name,
        trace: (thrown.stack ?? "").slice(0, maxTraceLength)
      }
    : { _tag: "Defect", message: String(thrown), errorClass: "", trace: "" }
}

/** Returns the name and the error of a worker that failed. */
export const failureOf = (worker: Worker.Any, outcome: Exclude<Outcome, { _tag: "Done" }>) =>
  Effect.map(toError(worker, outcome), (error) => ({ worker: worker.name, error }))

const toError = Effect.fnUntraced(function* (
  worker: Worker.Any,
  outcome: Exclude<Outcome, { _tag: "Done" }>
): Effect.fn.Return<unknown> {
  switch (outcome._tag) {
    case "Failed": {
      const error = yield* Effect.exit(Schema.decodeUnknownEffect(JsonCodec.of(worker.error))(outcome.error))
      if (Exit.isSuccess(error)) return error.value
      const message = `Worker "${worker.name}" failed with an error that it doesn't declare: ${JSON.stringify(outcome.error)}`
      return new Worker.WorkerDefect({ message, errorClass: "", trace: "" })
    }
    case "Defect": {
      const { errorClass, message, trace } = outcome
      return new Worker.WorkerDefect({ message, errorClass, trace })
    }
    case "Died": {
      const { exitCode, message, signal } = outcome
      return new Worker.WorkerDied({
        message,
        ...(signal === undefined ? {} : { signal }),
        ...(exitCode === undefined ? {} : { exitCode })
      })
    }
  }
})
