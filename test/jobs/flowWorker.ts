/**
 * A process that runs jobs of groups and flows until it is killed: `flowWorker.ts URL`. The parent uses the
 * collections, too.
 */
import { Effect, Option, Schema } from "effect"
import { Backends } from "@weft/backends"
import { DJobs, DMap, Sessions, Store, Tx } from "@weft/domain"

const { Int, Struct } = Schema

/** `position` counts the jobs of a group. */
export const parts = DJobs.make("parts", {
  value: Struct({ group: Int, position: Int }),
  result: Int,
  keepCompleted: 0
})
export const sums = DJobs.make("sums", { value: Int })
/** For each group, how many of its results were recorded. */
export const positions = DMap.make("positions", { key: Int, value: Int })
/** For each flow, the sums that its parent job has recorded. There must be exactly one. */
export const totals = DMap.make("totals", { key: Int, value: Schema.Array(Int) })
/** Results that were recorded twice or out of order. */
export const faults = DMap.make("faults", { key: Schema.String, value: Int })

const runPart = Tx.fn("part")(function* (
  { group, position }: { group: number; position: number },
  run: DJobs.Run<number>
) {
  const expected = Option.getOrElse(yield* positions.get(group), () => 0)
  if (position !== expected) yield* faults.set(`position ${position} of group ${group}`, expected)
  yield* positions.set(group, expected + 1)
  yield* run.complete(group + position)
  return group + position
})

const runSum = Tx.fn("sum")(function* (flow: number, run: DJobs.Run) {
  const results = (yield* parts.childrenOf(run)).map(({ result }) => Option.getOrElse(result, () => -1e9))
  const before = Option.getOrElse(yield* totals.get(flow), () => [])
  yield* totals.set(flow, [...before, results.reduce((sum, result) => sum + result)])
  yield* run.complete()
})

export const storeAt = (address: string) => Store.layer(Backends.layer(address))

if (process.argv[1] === import.meta.filename) {
  process.on("disconnect", () => process.exit(0))
  const workers = [parts.worker(runPart, { concurrency: 16 }), sums.worker(runSum, { concurrency: 2 })]
  await Effect.all(workers, { concurrency: 2 }).pipe(
    Effect.provide(storeAt(process.argv[2]!)),
    Effect.provideService(Sessions.Lease, "5 seconds"),
    Effect.runPromise
  )
}
