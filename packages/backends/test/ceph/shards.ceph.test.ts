/** Cells of the Ceph store in several objects. `WEFT_SCALE=full`: 300,000 of them, with the usual size of an object. */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import type { Write } from "@weft/domain/core/commits/Commit"
import * as Limits from "@weft/domain/core/commits/Limits"
import * as CephBackend from "../../src/CephBackend.ts"
import { CephStore } from "../../src/internal/ceph/CephStore.ts"
import { type Cluster, locking } from "../../src/internal/ceph/Cluster.ts"
import { cellName } from "../../src/internal/ceph/omapKeys.ts"
import { LocalState } from "../../src/internal/ceph/LocalState.ts"
import { codes } from "../../src/internal/ceph/radosError.ts"
import { encodeCell } from "../../src/internal/ceph/shardCodec.ts"
import { LogWriter } from "../../src/internal/shared/logCodec.ts"
import { until } from "../services/kit.ts"
import { onCeph } from "../services/onCeph.ts"
import { client, textOf, value } from "../file/support.ts"

const isFull = process.env["WEFT_SCALE"] === "full"
const count = isFull ? 300_000 : 20_000
const shardCells = isFull ? 100_000 : 4000
const perCommit = count / 20
/** Longest time for cells to be moved. */
const seconds = isFull ? 900 : 120

const keyAt = (i: number): string => `k${String(i).padStart(6, "0")}`

/** The first question whether an object is empty gets no response, so the flush must ask again. */
const leaveFirstUnanswered = (cluster: Cluster): void => {
  const asked = new Set<string>()
  const read = cluster.read.bind(cluster)
  cluster.read = (object, queries, lock) => {
    const isQuestion = queries.some((query) => "onlyNames" in query && query.max === 1)
    if (!isQuestion || asked.has(object)) return read(object, queries, lock)
    asked.add(object)
    return Promise.resolve(codes.timedOut)
  }
}

/** Deletes all cells. Their objects are dropped, and nothing that a split has left behind comes back. */
const emptied = Effect.fnUntraced(function* (options: CephBackend.Options) {
  const store = yield* objectsOf(options)
  const { head } = store.localState
  const { commit, set } = client({
    commit: (requests) =>
      Effect.callback((resume) =>
        store.committer.submit(requests, (replies) =>
          resume(Array.isArray(replies) ? Effect.succeed(replies) : Effect.die(replies))
        )
      )
  })
  const [first] = head.shards
  const leftBehind = [cellName(keyAt(count - 1)), encodeCell({ version: 1, value: value("old") })] as const
  yield* Effect.promise(() => store.cluster.write(first!.object, { expect: [], put: [leftBehind] }))
  leaveFirstUnanswered(store.cluster)
  for (let from = 0; from < count; from += perCommit)
    assert.strictEqual(
      (yield* commit([{ _tag: "DeleteRange", start: keyAt(from), end: keyAt(from + perCommit) }]))._tag,
      "Committed"
    )
  yield* Effect.promise(() =>
    until(
      "one object",
      async () => {
        await Effect.runPromise(set("a", "1"))
        await store.logReader.catchUpSafely()
        return store.localState.head.shards.length === 1 ? true : undefined
      },
      seconds
    )
  )
  const last = head.shards.at(-1)!.object
  yield* Effect.promise(() =>
    until("the end of the last object", async () =>
      (await store.cluster.read(last, [{ after: "", max: 1 }], locking.wait)) === codes.notFound ? true : undefined
    )
  )
  const newcomer = yield* CephBackend.make(options)
  const { ranges } = yield* newcomer.read({ keys: [], ranges: [{ start: "k", end: "l" }] })
  assert.deepStrictEqual(ranges[0], [])
})

const objectsOf = (options: CephBackend.Options) =>
  Effect.acquireRelease(
    Effect.promise(() => CephStore.open({ ...options, limits: Limits.make(CephBackend.defaultLimits) })),
    (store) => Effect.promise(() => store.close())
  )

it("a process notices that one object was dropped and another one split, although their number is the same", () => {
  const localState = new LocalState({ limits: Limits.make(), cacheBytes: 1e6, recentBytes: 1e6 })
  const body = new LogWriter().encode([]).slice()
  const first = { seq: 1, previous: "", tag: "1", version: 0, body }
  const shards = ["", "m"].map((start) => ({ start, object: `from ${start}` }))
  const head = { ...first, flushedTo: 1, first: 1, shards }
  localState.loadLog({ from: 0, rows: [first], head })
  const { shardState } = localState
  const second = { ...first, seq: 2, previous: "1", tag: "2" }
  const changed = ["", "f"].map((start) => ({ start, object: `from ${start}` }))
  assert.isTrue(localState.applyRows({ from: 1, rows: [second], head: { ...head, ...second, shards: changed } }, true))
  assert.notStrictEqual(localState.shardState, shardState)
})

it("a process does not keep all cells in memory that it ever wrote", () => {
  const localState = new LocalState({ limits: Limits.make(), cacheBytes: 10_000, recentBytes: 1e6 })
  const first = { seq: 1, previous: "", tag: "1", version: 1, body: new LogWriter().encode([]).slice() }
  const head = { ...first, flushedTo: 0, first: 1, shards: [{ start: "", object: "cells" }] }
  // Nothing was flushed yet, so it knows that there are no other cells.
  localState.loadLog({ from: 0, rows: [first], head })
  const keys = Array.from({ length: 500 }, (_, i) => keyAt(i))
  keys.forEach((key, i) => {
    const version = i + 2
    const changes = [{ key, before: undefined, after: { version, value: value("new") } }]
    const record = { _tag: "Commit", version, id: { client: "s", sequence: i }, atMillis: 0, changes } as const
    const next = { ...head, seq: version, version, flushedTo: version }
    localState.applyOwnCommit({ version, commits: [record], outcomes: [], cells: new Map() }, next, 100)
  })
  assert.isBelow(keys.filter((key) => localState.has(key)).length, 100)
})

onCeph("cells in several objects", ({ fresh }) => {
  it.live("the log stays short even if each process commits only once", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const options = { ...fresh(), flushRows: 3, limits: { recentCommits: 3 } }
        for (let i = 0; i < 15; i++)
          yield* Effect.scoped(Effect.flatMap(CephBackend.make(options), (store) => client(store).set("a", `${i}`)))
        const { localState } = yield* objectsOf(options)
        assert.isBelow(localState.seq - localState.head.first, 12)
      })
    )
  )

  it.live(
    `${count} cells are spread over objects, and are read by key and by range from both ends`,
    () =>
      Effect.gen(function* () {
        const options = { ...fresh(), shardCells, flushRows: 2 }
        yield* Effect.scoped(
          Effect.gen(function* () {
            const { commit, set } = client(yield* CephBackend.make(options))
            for (let from = 0; from < count; from += perCommit) {
              // In an order that makes all objects grow.
              const writes = Array.from({ length: perCommit }, (_, i): Write => {
                const at = ((from + i) * 7919) % count
                return { _tag: "Set", key: keyAt(at), value: value(`${at}`) }
              })
              assert.strictEqual((yield* commit(writes))._tag, "Committed")
            }
            const other = yield* objectsOf(options)
            yield* Effect.promise(() =>
              until(
                "four objects",
                async () => {
                  await Effect.runPromise(set("a", "1"))
                  await other.logReader.catchUpSafely()
                  return other.localState.head.shards.length >= 4 ? true : undefined
                },
                seconds
              )
            )
          })
        )
        yield* Effect.scoped(
          Effect.gen(function* () {
            const store = yield* CephBackend.make(options)
            const indexes = [0, 1, Math.floor(count / 2), count - 1]
            const range = { start: "k", end: "l", limit: 3 }
            const { cells, ranges } = yield* store.read({
              keys: indexes.map(keyAt),
              ranges: [range, { ...range, reverse: true }]
            })
            assert.deepStrictEqual(
              cells.map((cell) => textOf(cell?.value)),
              indexes.map(String)
            )
            assert.deepStrictEqual(
              ranges.map((entries) => entries.map(({ key }) => key)),
              [[0, 1, 2].map(keyAt), [1, 2, 3].map((i) => keyAt(count - i))]
            )
            const all = yield* store.read({ keys: [], ranges: [{ start: "k", end: "l" }] })
            assert.strictEqual(all.ranges[0]!.length, count)
            assert.isTrue(all.ranges[0]!.every(({ cell, key }, i) => key === keyAt(i) && textOf(cell.value) === `${i}`))
          })
        )
        yield* Effect.scoped(emptied(options))
      }),
    isFull ? 1_800_000 : 300_000
  )
})
