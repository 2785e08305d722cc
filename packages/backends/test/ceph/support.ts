/** Opens the Ceph store below its `Backend`, for tests that look at its objects or disturb its calls. */
import { assert } from "@effect/vitest"
import { Effect } from "effect"
import type { ReadReply, ReadRequest, Write } from "@weft/domain/core/commits/Commit"
import * as Limits from "@weft/domain/core/commits/Limits"
import { givenLimits } from "@weft/domain/internal/DefaultLimits"
import type * as CephBackend from "../../src/CephBackend.ts"
import { CephStore } from "../../src/internal/ceph/CephStore.ts"
import { type Cluster, locking } from "../../src/internal/ceph/Cluster.ts"
import { defaultLimits } from "../../src/internal/ceph/defaultLimits.ts"
import { indexNamesOf, indexPrefix } from "../../src/internal/ceph/omapKeys.ts"
import { decodeShardHeader } from "../../src/internal/ceph/shardCodec.ts"
import { client, value } from "../file/support.ts"
import type { CephCluster } from "../services/ceph.ts"
import { untilTrue } from "../services/kit.ts"

export const keyAt = (i: number): string => `k${String(i).padStart(6, "0")}`

export const openStore = (options: CephBackend.Options, signal?: AbortSignal): Promise<CephStore> =>
  CephStore.open(
    { ...options, limits: Limits.make({ ...defaultLimits, ...givenLimits(options.limits) }) },
    true,
    signal
  )

/** Pauses daemons until the scope closes, or `resume` runs. */
export const hang = Effect.fnUntraced(function* (cluster: CephCluster, ...daemons: Array<string>) {
  const resume = Effect.sync(() => daemons.forEach((name) => cluster.resume(name)))
  yield* Effect.addFinalizer(() => resume)
  yield* Effect.promise(() => Promise.all(daemons.map((name) => cluster.pause(name))))
  return { resume }
})

/** Lets a process flush concurrently with others, as it does once they have been paused for longer than their lease. */
export const ignoreLease = (store: CephStore): CephStore => {
  store["flusher"]["lease"].run = (work) => work()
  return store
}

export const openScoped = (options: CephBackend.Options) =>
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
      const reply = localState.tryRead(request)
      if (reply !== undefined) return reply
    }
  })

/** Waits for the flush in progress, with its splits and drops. */
export const flushOf = async (store: CephStore): Promise<void> => store["flusher"]["running"]

/** Returns the number of cells of a small shard. Fails unless its header and its index agree with the cells. */
export const countCells = async (cluster: Cluster, object: string): Promise<number> => {
  const found = await cluster.read(object, [{ after: "", max: 1024 }], locking.wait)
  assert.ok(typeof found !== "number", `${object} can be read`)
  const [header, ...entries] = found[0]!.entries
  const cells = entries.filter(([name]) => !name.startsWith(indexPrefix))
  const index = entries.map(([name]) => name).filter((name) => name.startsWith(indexPrefix))
  assert.deepStrictEqual(index, indexNamesOf(cells.map(([name]) => name)).toReversed())
  const bytes = cells.reduce((sum, [name, cell]) => sum + name.length + cell.length, 0)
  assert.include(decodeShardHeader(header![1]), { cells: cells.length, bytes })
  return cells.length
}

export const clientOf = (store: CephStore) =>
  client({
    commit: (requests) =>
      Effect.callback((resume) =>
        store.committer.submit(requests, (replies) =>
          resume(Array.isArray(replies) ? Effect.succeed(replies) : Effect.die(replies))
        )
      )
  })

export const setWrites = (from: number, to: number, text = "1"): Array<Write> =>
  Array.from({ length: to - from }, (_, i) => ({ _tag: "Set", key: keyAt(from + i), value: value(text) }))

export const awaitFlush = (store: CephStore) => Effect.promise(() => flushOf(store))

/** Pauses the process before its first read or write of a shard for which `isDue` holds. */
export const pause = (store: CephStore, method: "read" | "write", isDue: (object: string) => boolean) => {
  const resumed = Promise.withResolvers<void>()
  const call = store.cluster[method].bind(store.cluster) as (...args: Array<unknown>) => Promise<never>
  let isPaused = false
  store.cluster[method] = async (object: string, ...rest: Array<unknown>) => {
    if (!isPaused && object.startsWith("cells-") && isDue(object)) {
      isPaused = true
      await resumed.promise
    }
    return call(object, ...rest)
  }
  return Effect.as(
    Effect.addFinalizer(() => Effect.sync(resumed.resolve)),
    {
      begun: untilTrue("the pause", () => isPaused),
      /** Lets the process end what it was doing. */
      end: Effect.andThen(Effect.sync(resumed.resolve), awaitFlush(store))
    }
  )
}
