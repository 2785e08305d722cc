/** A process that runs jobs of groups and flows until it is killed: `flowWorker.ts ADDRESS`. The parent uses the collections, too. */
import { Effect, Option, Schema } from "effect"
import { Backends } from "@weft/backends"
import { DJobs, DMap, Sessions, Store, Tx } from "@weft/domain"

const { Int, Struct } = Schema

/** `turn` counts the jobs of a group. */
export const parts = DJobs.make("parts", { value: Struct({ group: Int, turn: Int }), result: Int, keepCompleted: 0 })
export const sums = DJobs.make("sums", { value: Int })
/** For each group, how many of its results were recorded. */
export const turns = DMap.make("turns", { key: Int, value: Int })
/** For each flow, what its parent has recorded, once for each time. */
export const totals = DMap.make("totals", { key: Int, value: Schema.Array(Int) })
/** Results that were recorded twice or out of turn. */
export const faults = DMap.make("faults", { key: Schema.String, value: Int })

const runPart = Tx.fn("part")(function* ({ group, turn }: { group: number; turn: number }, run: DJobs.Run<number>) {
  const expected = Option.getOrElse(yield* turns.get(group), () => 0)
  if (turn !== expected) yield* faults.set(`turn ${turn} of group ${group}`, expected)
  yield* turns.set(group, expected + 1)
  yield* run.complete(group + turn)
  return group + turn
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
