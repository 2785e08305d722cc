/**
 * The workers that the tests of tuple spaces start. They do the same as those in the tests of the Python library
 * lindypy. They get their tuple space from the service `WorkerSpace`.
 */
import { Effect, Schema } from "effect"
import { is } from "../../../src/TupleSpace.ts"
import * as Worker from "../../../src/Worker.ts"
import { WorkerSpace, ValueError } from "./suiteSpace.ts"

const inSpace = <A, E>(work: (space: WorkerSpace["Service"]) => Effect.Effect<A, E>) =>
  Effect.orDie(Effect.flatMap(WorkerSpace, work))

/** Adds one tuple. */
export const addsTuple = Worker.make("outs", {
  input: Schema.Tuple([Schema.Literal("four"), Schema.Int, Schema.Int, Schema.Int, Schema.Int]),
  run: (four) => inSpace((space) => space.out(four))
})

/** Waits to read a tuple, then adds another one. */
export const readsAndReplies = Worker.make("reads", {
  input: Schema.Void,
  run: () => inSpace((space) => Effect.andThen(space.read(["four", 1, 2, 3, 4]), space.out(["four", 5, 6, 7, 8])))
})

/** Waits to take a tuple, then adds another one. */
export const takesAndReplies = Worker.make("takes", {
  input: Schema.Void,
  run: () => inSpace((space) => Effect.andThen(space.take(["four", 1, 2, 3, 4]), space.out(["four", 7, 8, 9, 10])))
})

/** Waits for a tuple for a short time, gives up, reports that with a tuple, and then never ends. */
export const givesUp = Worker.make("givesUp", {
  input: Schema.Void,
  run: () =>
    inSpace((space) =>
      Effect.timeoutOption(space.take(["four", 1, 2, 3, 4]), "30 millis").pipe(
        Effect.andThen(space.out(["done", 0])),
        Effect.andThen(Effect.never)
      )
    )
})

/** Fails with an error that it declares. */
export const fails = Worker.make("fails", {
  input: Schema.Int,
  errors: [ValueError],
  run: (value) => Effect.fail(new ValueError({ value }))
})

/** Adds its number to the sum, then starts the worker for the next lower number. */
export const addsToSum: Worker.Worker<"folds", number, never, WorkerSpace | Worker.Evaluator> = Worker.make("folds", {
  input: Schema.Int,
  run: (n) =>
    Effect.gen(function* () {
      yield* inSpace((space) =>
        Effect.flatMap(space.take(["sum", is(Schema.Int)]), ([, sum]) => space.out(["sum", sum + n]))
      )
      if (n > 1) yield* Effect.orDie(Worker.start(addsToSum, n - 1))
      else yield* inSpace((space) => space.out(["done", 0]))
    })
})

export const suiteWorkers = [addsTuple, readsAndReplies, takesAndReplies, givesUp, fails, addsToSum]
