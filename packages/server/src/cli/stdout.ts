/** Writes a long output of a `weft` command to stdout, with backpressure. */
import * as Effect from "effect/Effect"
import * as Sink from "effect/Sink"
import * as Stdio from "effect/Stdio"
import * as Stream from "effect/Stream"

/**
 * Waits until stdout is flushed. Effect's sink does not wait for its last write, and so would miss that write's error.
 */
const flushStdout = Effect.callback<void, Error>((resume) => {
  process.stdout.write("", (error) => resume(error ? Effect.fail(process.stdout.errored ?? error) : Effect.void))
})

/** Fails with the error of Node if a write fails, such as `EPIPE`. */
export const writeStdout = Effect.fnUntraced(function* <E, R>(bytes: Stream.Stream<Uint8Array, E, R>) {
  const { stdout } = yield* Stdio.Stdio
  const errors: Array<Error> = []
  const note = (error: Error) => void errors.push(error)
  yield* Effect.acquireRelease(
    Effect.sync(() => process.stdout.on("error", note)),
    () => Effect.sync(() => process.stdout.off("error", note))
  )
  yield* Stream.run(
    bytes,
    Sink.mapError(stdout({ endOnDone: false }), ({ cause }) => cause as Error)
  )
  yield* flushStdout
  if (errors.length > 0) return yield* Effect.fail(errors[0]!)
})
