/** Opens the Ceph store below its `Backend`, for tests that look at its objects or disturb its calls. */
import { assert } from "@effect/vitest"
import { Effect } from "effect"
import type { ReadReply, ReadRequest } from "@weft/domain/core/commits/Commit"
import * as Limits from "@weft/domain/core/commits/Limits"
import * as CephBackend from "../../src/CephBackend.ts"
import { CephStore } from "../../src/internal/ceph/CephStore.ts"
import { type Cluster, locking } from "../../src/internal/ceph/Cluster.ts"
import { decodeMark } from "../../src/internal/ceph/shardCodec.ts"

export const keyAt = (i: number): string => `k${String(i).padStart(6, "0")}`

export const openStore = (options: CephBackend.Options): Promise<CephStore> =>
  CephStore.open({ ...options, limits: Limits.make({ ...CephBackend.defaultLimits, ...options.limits }) })

export const objectsOf = (options: CephBackend.Options) =>
  Effect.acquireRelease(
    Effect.promise(() => openStore(options)),
    (store) => Effect.promise(() => store.close())
  )

/** Reads as the `Backend` does, in a cluster that does not crash. */
export const readOf = ({ localState, logReader, shards }: CephStore, request: ReadRequest): Promise<ReadReply> =>
  localState.whileReading(async () => {
    for (;;) {
      await logReader.catchUpSafely()
      await shards.load(request.keys, request.ranges)
      const reply = localState.answer(request)
      if (reply !== undefined) return reply
    }
  })

/** Waits for the flush in progress, with its splits and drops. */
export const flushOf = async (store: CephStore): Promise<void> => store["flusher"]["running"]

/** Returns the number of cells of a small shard. Fails unless its mark has that number, and their size. */
export const countCells = async (cluster: Cluster, object: string): Promise<number> => {
  const found = await cluster.read(object, [{ after: "", max: 1024 }], locking.wait)
  assert.ok(typeof found !== "number", `${object} can be read`)
  const [mark, ...cells] = found[0]!.entries
  const bytes = cells.reduce((sum, [name, cell]) => sum + name.length + cell.length, 0)
  assert.include(decodeMark(mark![1]), { cells: cells.length, bytes })
  return cells.length
}
