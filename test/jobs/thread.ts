/**
 * A worker thread whose handler does what each job's tag says: succeed, fail, crash and so on. The tests also use the
 * queue.
 */
import { appendFileSync } from "node:fs"
import { isMainThread, threadId } from "node:worker_threads"
import * as NodeWorkerRunner from "@effect/platform-node/NodeWorkerRunner"
import { Effect, Option, References, Schedule, Schema, type Scope } from "effect"
import { DJobs, JobThreads, type StoreError } from "@weft/domain"

export class TooLarge extends Schema.TaggedError<TooLarge>()("TooLarge", { bytes: Schema.BigInt }) {}

const Order = Schema.TaggedUnion({
  Double: { amount: Schema.BigInt },
  Compute: {},
  Wait: { farewellFile: Schema.String },
  PutOff: {},
  Acquire: {},
  Fail: {},
  Throw: {},
  Crash: {},
  Exit: {}
})

export const orders = DJobs.make("orders", {
  value: Order,
  result: Schema.Struct({ thread: Schema.Int, amount: Schema.optional(Schema.BigInt) }),
  error: TooLarge,
  checkpoint: Schema.BigInt,
  retry: Schedule.while(Schedule.spaced("1 day"), ({ input }) => !(input instanceof TypeError))
})

function computeForever(): never {
  for (;;);
}

function renderTemplate(): never {
  throw new TypeError("no template")
}

const handle = Effect.fnUntraced(function* (order: typeof Order.Type, run: JobThreads.ThreadRun<never, bigint>) {
  yield* run.progress(`attempt ${run.attempts} of ${run.id}, ${run.idempotencyKey}`)
  const work: Effect.Effect<bigint | void, TooLarge | DJobs.LeaseLost | StoreError, Scope.Scope> = Order.match(order, {
    Double: ({ amount }) => Effect.succeed(2n * amount),
    Compute: () => Effect.sync(computeForever),
    Wait: ({ farewellFile }) =>
      Effect.ensuring(
        Effect.andThen(run.progress("waiting"), Effect.never),
        Effect.sync(() => appendFileSync(farewellFile, "finalized"))
      ),
    PutOff: () =>
      Effect.gen(function* () {
        yield* run.check
        const saved = yield* run.checkpoint
        if (Option.isSome(saved)) return saved.value
        yield* run.saveCheckpoint(7n)
        return yield* run.postpone("1 day")
      }),
    Acquire: () =>
      Effect.addFinalizer(() =>
        Effect.flatMap(References.CurrentLogAnnotations, (all) => Effect.orDie(run.progress(JSON.stringify(all))))
      ),
    Fail: () => Effect.fail(new TooLarge({ bytes: 2n ** 70n })),
    Throw: () => Effect.sync(renderTemplate),
    Crash: () => Effect.callback<void>(() => void setImmediate(renderTemplate)),
    Exit: () => Effect.sync(() => process.exit(3))
  })
  return { thread: threadId, amount: (yield* work) ?? undefined }
})

if (!isMainThread && process.argv[1] === import.meta.filename)
  await Effect.runPromise(Effect.provide(JobThreads.serve(orders, handle), NodeWorkerRunner.layer))
