/**
 * In a partition, each operation of a collection without keys is refused, unless the collection declares its partition
 * with `partitionBy`. The operations are the rows of `collections.ts`.
 */
import { assert, it } from "vitest"
import { Cause, Effect, Exit, Layer, Schema } from "effect"
import { DList, DQueue, DRef, DTopic, Partitions, Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { collectionRows } from "./collections.ts"

class Shards extends Partitions.Service<Shards>()("Shards", { count: 2, backend: () => MemoryBackend.layer() }) {}

// The rows of `Changes` and `Tx` use a ref. But `attempt` does not, and `onCommit` only logs a failure.
const usesNoKeys = /^(DBytes|DCounter|DDoc|DList|DPriorityQueue|DQueue|DRef|DTopic|Changes|Tx)\.(?!attempt|onCommit)/

const local = { value: Schema.Int, partitionBy: "local" } as const
const fillSameNamedCollections = Effect.all([
  DList.make("list", local).append(1),
  DRef.make("ref", { ...local, initial: 0 }).set(1),
  DQueue.make("queue", local).offer(1),
  DTopic.make("news", local).subscribe("reader")
])

it("an operation without partitionBy fails, even after use in another store or of a same-named handle", () =>
  Effect.gen(function* () {
    yield* fillSameNamedCollections
    const notRefused: Array<string> = []
    for (const { call, fill, name, open } of collectionRows.filter(({ name }) => usesNoKeys.test(name))) {
      const handle = yield* Effect.provide(Effect.tap(open, fill), Store.layerMemory, { local: true })
      const exit = yield* Effect.exit(Effect.scoped(call(handle)))
      if (Exit.isSuccess(exit) || !Cause.pretty(exit.cause).includes("does not say in which partition"))
        notRefused.push(name)
    }
    assert.deepStrictEqual(notRefused, [])
  }).pipe(Effect.provide(Layer.provide(Shards.at(0), Shards.layer)), (test) => Effect.runPromise(test as never)))
