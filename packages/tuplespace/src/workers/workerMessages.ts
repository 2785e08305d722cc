/**
 * Messages between a supervisor and a worker that runs in another thread or process. A worker can ask its supervisor to
 * start other workers. `worker` is the name under which a worker is defined.
 */
import * as Schema from "effect/Schema"

/** Messages to the worker. `Run` comes first and only once. */
export const ToWorker = Schema.TaggedUnion({
  Run: { worker: Schema.String, input: Schema.Unknown },
  Stop: {},
  /** The worker that `Start` number `call` asked for has started. */
  Started: { call: Schema.Int },
  /** It was not started. */
  Refused: {
    call: Schema.Int,
    worker: Schema.String,
    message: Schema.String,
    reason: Schema.Literals(["unknown worker", "invalid input", "too many workers", "closed"])
  }
})
export type ToWorker = typeof ToWorker.Type

/** Messages to the supervisor. `Ready` comes first. The last one is `Done`, `Failed`, `Defect` or `Stopped`. */
export const ToSupervisor = Schema.TaggedUnion({
  Ready: {},
  /** Asks for another worker. `call` numbers these messages, and the reply repeats it. */
  Start: { call: Schema.Int, worker: Schema.String, input: Schema.Unknown },
  Done: {},
  Failed: { error: Schema.Unknown },
  Defect: { message: Schema.String, errorClass: Schema.String, trace: Schema.String },
  Stopped: {}
})
export type ToSupervisor = typeof ToSupervisor.Type
