/**
 * Defines workers, which are named programs that tuple spaces can start (Linda's `eval`). If a worker fails, the space
 * gets a tuple with its error. `Workers` runs them as fibers, `WorkerRuntimes` in threads and processes.
 *
 * ```ts
 * class ValueError extends Schema.TaggedError<ValueError>()("ValueError", { value: Schema.Int }) {}
 * const fold = Worker.make("fold", { input: Schema.Int, errors: [ValueError], run: (n) => ... })
 * const space = StoreTupleSpace.make("sums", { tuple: Schema.Union([Sum, Worker.failures([ValueError])]) })
 * const [, , , error] = yield* space.take(["failed", "ValueError", any, any])
 * ```
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import type { NoPromise } from "@weft/domain/Tx"
import { checkOptions } from "@weft/domain/internal/client"

/** The worker's thread or process ended before the worker did: by a signal, an exit, or lack of memory. */
export class WorkerDied extends Schema.TaggedError<WorkerDied>()("WorkerDied", {
  message: Schema.String,
  /** The signal that killed a process. */
  signal: Schema.optionalKey(Schema.String),
  exitCode: Schema.optionalKey(Schema.Int)
}) {}

/** A worker failed with an error that it doesn't declare. */
export class WorkerDefect extends Schema.TaggedError<WorkerDefect>()("WorkerDefect", {
  message: Schema.String,
  /** Class name of the exception, or "" if it was not an `Error`. */
  errorClass: Schema.String,
  /** Stack trace. */
  trace: Schema.String
}) {}

/** The worker was not started. */
export class WorkerRefused extends Schema.TaggedError<WorkerRefused>()("WorkerRefused", {
  message: Schema.String,
  /** The name of the worker. */
  worker: Schema.String,
  reason: Schema.Literals(["unknown worker", "invalid input", "too many workers", "closed"])
}) {}

/** The class of a tagged error, as `Schema.TaggedError` makes it. */
export interface ErrorClass extends Schema.Constraint {
  readonly Type: { readonly _tag: string }
  readonly identifier: string
}

/** A failure as a tuple: "failed", the tag of the error, the name of the worker, the error. */
export type FailedTuple<E> = E extends { readonly _tag: infer Tag } ? readonly ["failed", Tag, string, E] : never

/** A named program with an input. */
export interface Worker<out Name extends string, in out In, out E, out R> {
  /** Identifies the worker to its supervisor, and in failure tuples. */
  readonly name: Name
  /** The Schema of the argument of `run`. */
  readonly input: Schema.Codec<In, any>
  /** The Schema of the declared `errors`. */
  readonly error: Schema.Codec<E, any>
  /** The worker's program. Its result is discarded. */
  readonly run: (input: In) => Effect.Effect<unknown, E, R>
}
/** A worker with any name, input, errors and services. */
export type Any = Worker<string, any, any, any>
/** Extracts a worker's input type. */
export type InputOf<W> = W extends Worker<string, infer In, any, any> ? In : never
/** Extracts a worker's declared errors. */
export type ErrorOf<W> = W extends Worker<string, any, infer E, any> ? E : never
/** Extracts the services that a worker requires. */
export type ServicesOf<W> = W extends Worker<string, any, any, infer R> ? Exclude<R, Scope.Scope> : never

/**
 * Defines a worker. `errors` lists the classes of all errors of `run`. They are sent by their Schemas, so the error of
 * a worker in another process arrives as an instance of its class.
 */
export const make = <
  const Name extends string,
  In,
  R,
  const Errors extends ReadonlyArray<ErrorClass> = readonly [],
  A = unknown
>(
  name: Name,
  options: {
    readonly input: Schema.Codec<In, any>
    readonly errors?: Errors | undefined
    readonly run: (input: NoInfer<In>) => Effect.Effect<A, Errors[number]["Type"], R> & NoPromise<A>
  }
): Worker<Name, In, Errors[number]["Type"], R> => {
  checkOptions("Worker.make", options, { input: true, errors: true, run: true })
  return {
    name,
    input: options.input,
    // A union of error classes decodes to their instances.
    error: Schema.Union(options.errors ?? []) as unknown as Schema.Codec<Errors[number]["Type"], any>,
    run: options.run
  }
}

/** The failure of a worker. */
export interface Failure<out E> {
  /** The name of the worker that failed. */
  readonly worker: string
  /** A declared error, `WorkerDied` if its thread or process died, or `WorkerDefect` for anything else. */
  readonly error: E | WorkerDied | WorkerDefect
}

/**
 * Creates the Schema of failure tuples, for the definition of a space. It has one kind for each error class, including
 * `WorkerDied` and `WorkerDefect`. `["failed", "ValueError", any, any]` matches one class, `["failed", any, any, any]`
 * all of them.
 */
export const failures = <const Errors extends ReadonlyArray<ErrorClass>>(
  errors: Errors
): Schema.Codec<FailedTuple<Errors[number]["Type"] | WorkerDied | WorkerDefect>, any> => {
  const classes: ReadonlyArray<ErrorClass> = [...errors, WorkerDied, WorkerDefect]
  const tuples = classes.map((error) =>
    Schema.Tuple([Schema.Literal("failed"), Schema.Literal(error.identifier), Schema.String, error])
  )
  // TypeScript can't infer the union of the mapped tuples, which the type above describes.
  return Schema.Union(tuples) as unknown as Schema.Codec<any, any>
}

/** Creates the tuple of a failure. */
export const toTuple = <E extends { readonly _tag: string }>({
  error,
  worker
}: Failure<E>): FailedTuple<E | WorkerDied | WorkerDefect> =>
  // The tag belongs to this error.
  ["failed", error._tag, worker, error] as unknown as FailedTuple<E | WorkerDied | WorkerDefect>

/** Lets a worker start other workers. The supervisor that started the worker starts and supervises them too. */
export class Evaluator extends Context.Service<
  Evaluator,
  {
    /** The untyped form of `Worker.start`. Fails with `WorkerRefused` if the worker can't start. */
    readonly start: (worker: Any, input: unknown) => Effect.Effect<void, WorkerRefused>
  }
>()("@weft/tuplespace/Worker/Evaluator") {}

/**
 * Starts another worker from within a worker. Returns once it has started. If it fails later, the space gets a tuple.
 *
 * - Errors: `WorkerRefused` for an unknown worker or an invalid input, beyond `maxWorkers`, or if the supervisor has
 *   closed.
 */
export const start = <W extends Any>(worker: W, input: InputOf<W>): Effect.Effect<void, WorkerRefused, Evaluator> =>
  Effect.flatMap(Evaluator, (evaluator) => evaluator.start(worker, input))
