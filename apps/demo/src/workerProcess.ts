/**
 * A worker process: `workerProcess.ts ORDER`, with the options in JSON. It reports its figures to its parent, and stops
 * when the parent asks for it or has ended. It ignores Ctrl-C, which the parent handles.
 */
import * as NodeServices from "@effect/platform-node/NodeServices"
import * as Deferred from "effect/Deferred"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Cause from "effect/Cause"
import * as Layer from "effect/Layer"
import * as Queue from "effect/Queue"
import * as Schema from "effect/Schema"
import * as Sessions from "@weft/domain/Sessions"
import { Order } from "./Fleet.ts"
import { openStore } from "./stores.ts"
import { Workers } from "./Worker.ts"

/** Time between two reports, in milliseconds. */
const REPORT_MILLIS = 20

const stopped = Deferred.makeUnsafe<void>()
const stop = (): void => void Deferred.doneUnsafe(stopped, Effect.void)
const runs = Effect.runSync(Queue.unbounded<string>())
process.on("message", (message: "stop" | { readonly run: string }) =>
  message === "stop" ? stop() : void Queue.offerUnsafe(runs, message.run)
)
process.on("disconnect", stop)
process.on("SIGINT", () => {})
process.on("SIGTERM", stop)

const main = Effect.gen(function* () {
  const { fibers, leaseMillis, root, run, store } = yield* Schema.decodeUnknownEffect(Schema.fromJsonString(Order))(
    process.argv[2]
  )
  const workers = new Workers(root, run)
  let last = ""
  const report = Effect.map(workers.tally, (tally) => {
    const text = JSON.stringify(tally)
    if (text === last || !process.connected) return
    last = text
    // If the message cannot be sent, the parent has ended.
    process.send?.(tally, () => {})
  })
  /** Works for one run after the other. */
  const work = Effect.forever(
    Effect.gen(function* () {
      const working = workers.run === "" ? Effect.never : Effect.andThen(workers.forever(fibers), Effect.never)
      workers.run = yield* Effect.raceFirst(Queue.take(runs), working)
    })
  )
  const reporting = Effect.forever(Effect.andThen(report, Effect.sleep(REPORT_MILLIS)))
  yield* Effect.raceFirst(Effect.raceFirst(work, reporting), Deferred.await(stopped)).pipe(
    Effect.provide(Layer.merge(openStore(store), NodeServices.layer)),
    Effect.provideService(Sessions.Lease, Duration.millis(leaseMillis))
  )
})

const exit = await Effect.runPromiseExit(main)
if (Exit.isFailure(exit)) {
  const error = Cause.squash(exit.cause)
  process.stderr.write(error instanceof Error && "_tag" in error ? error.message : Cause.pretty(exit.cause))
  process.exitCode = 1
}
if (process.connected) process.disconnect!()
