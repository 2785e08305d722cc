/**
 * A flush of the Ceph store writes cells from the log to the shards. Flushes must keep up with the writers, or apply
 * backpressure to them. `WEFT_SCALE=full`: imports of 1,000,000 entries, with the default settings and on a disk.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Schema } from "effect"
import { DMap, Store } from "@weft/domain"
import { countBytes } from "@weft/domain/test/internal/readCostLaw"
import { isFullScale } from "@weft/domain/testing/scale"
import * as CephBackend from "../../src/CephBackend.ts"
import { locking } from "../../src/internal/ceph/Cluster.ts"
import { HeadObject } from "../../src/internal/ceph/Head.ts"
import { decodeHead } from "../../src/internal/ceph/headCodec.ts"
import { headName, shardHeaderName } from "../../src/internal/ceph/omapKeys.ts"
import { codes } from "../../src/internal/ceph/radosError.ts"
import { decodeShardHeader } from "../../src/internal/ceph/shardCodec.ts"
import { client } from "../file/support.ts"
import { onCeph } from "../services/onCeph.ts"
import { clientOf, awaitFlush, keyAt, openScoped, pause, readOf, setWrites } from "./support.ts"

const entries = isFullScale ? 1_000_000 : 30_000
const perCommit = 1000

/** A flush is due at 1,000 cells, and writers wait from 2,000 on. */
const small = { shardCells: 5000 }

const rows = DMap.make("rows", { key: Schema.Int, value: Schema.String })

/**
 * Polls the shard headers, and records the largest number of cells in a shard. A shard keeps that size while its split
 * copies it.
 */
const watchShards = Effect.fnUntraced(function* (options: CephBackend.Options) {
  const { cluster } = yield* openScoped(options)
  const entryOf = async (object: string, name: string) => {
    const found = await cluster.read(object, [{ names: [name] }], locking.skip)
    return typeof found === "number" ? undefined : found[0]!.entries[0]?.[1]
  }
  const largest = { cells: 0 }
  const look = Effect.promise(async () => {
    const head = await entryOf(HeadObject.object, headName)
    if (head === undefined) return
    const headers = await Promise.all(decodeHead(head).shards.map(({ object }) => entryOf(object, shardHeaderName)))
    largest.cells = Math.max(largest.cells, ...headers.map((header) => decodeShardHeader(header).cells))
  })
  yield* Effect.forkScoped(Effect.forever(Effect.delay(Effect.uninterruptible(look), 20)))
  return largest
})

/** Commits cells in a process that dies in their flush, while it holds the flush lease. */
const dieInFlush = Effect.fnUntraced(function* (options: CephBackend.Options, cells: number) {
  const store = yield* openScoped({ ...options, flushRows: 1 })
  const paused = yield* pause(store, "write", () => true)
  yield* clientOf(store).commit(setWrites(0, cells))
  yield* paused.begun
  store.cluster.write = async () => codes.denied
})

onCeph(
  "flushes",
  ({ fresh }) => {
    it.live.each([
      { order: "ascending", step: 1 },
      { order: "scattered", step: 7919 }
    ])(
      `four writers import ${entries} entries in $order order: no shard exceeds twice its limit, and reading ten costs at most 100 kB`,
      ({ step }) =>
        Effect.gen(function* () {
          const options: CephBackend.Options = { ...fresh(), ...(isFullScale ? {} : small) }
          const { shardCells = 100_000 } = options
          const inNewProcess = Effect.provide(Layer.fresh(Store.layer(CephBackend.layer(options))))
          const largest = yield* watchShards(options)
          let next = 0
          const write = Effect.gen(function* () {
            while (next < entries)
              yield* rows.setMany(
                Array.from({ length: perCommit }, () => [(next++ * step) % entries, "x".repeat(60)] as const)
              )
          })
          yield* Effect.replicateEffect(inNewProcess(write), 4, { concurrency: 4 })
          const { head, unflushed } = (yield* Effect.scoped(openScoped(options))).localState
          const lastTen = yield* inNewProcess(countBytes(rows.entries({ reverse: true, limit: 10 })))
          console.log(
            `${head.shards.length} shards of at most ${largest.cells} cells. Last ten: ${lastTen.bytes} bytes`
          )
          assert.isAtMost(unflushed.cells, shardCells)
          assert.isAbove(largest.cells, 0)
          assert.isAtMost(largest.cells, 2 * shardCells)
          assert.isAtMost(lastTen.bytes, 100_000)
          assert.deepStrictEqual(
            lastTen.result.map(([key]) => entries - key),
            [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]
          )
          const readAll = Effect.gen(function* () {
            for (let from = 0; from < entries; from += perCommit)
              assert.lengthOf(yield* rows.entries({ from, until: from + perCommit }), perCommit)
          })
          yield* inNewProcess(readAll)
        }),
      1_800_000
    )

    it.live("no shard exceeds twice its size limit, even if each process exits after one commit", () =>
      Effect.gen(function* () {
        const options = { ...fresh(), ...small }
        const largest = yield* watchShards(options)
        for (let from = 0; from < 16_000; from += 2000)
          yield* Effect.scoped(
            Effect.flatMap(openScoped(options), (store) => clientOf(store).commit(setWrites(from, from + 2000)))
          )
        assert.isAbove(largest.cells, 0)
        assert.isAtMost(largest.cells, 2 * small.shardCells)
      })
    )

    it.live("only one process flushes at a time: large commits of others wait, and small ones continue", () =>
      Effect.gen(function* () {
        const options = { ...fresh(), ...small }
        const flusher = yield* openScoped(options)
        const paused = yield* pause(flusher, "write", () => true)
        yield* clientOf(flusher).commit(setWrites(0, 2000))
        yield* paused.begun
        const other = yield* openScoped(options)
        yield* clientOf(other).set("a", "1")
        yield* awaitFlush(other)
        assert.strictEqual(other.localState.head.flushedTo, 0)
        const stalled = new Promise<string>((resolve) => (other.committer.onStall = () => resolve("waits")))
        const large = yield* Effect.forkChild(clientOf(other).commit(setWrites(2000, 3000)))
        assert.strictEqual(
          yield* Effect.race(
            Effect.promise(() => stalled),
            Fiber.join(large)
          ),
          "waits"
        )
        yield* paused.end
        assert.strictEqual((yield* Fiber.join(large))._tag, "Committed")
      })
    )

    it.live.each([
      { keys: "new", first: 2000 },
      { keys: "the same", first: 0 }
    ])("small commits to $keys keys can't use up the log capacity that a flush frees for a large commit", ({ first }) =>
      Effect.gen(function* () {
        const options = { ...fresh(), ...small }
        const flusher = yield* openScoped(options)
        const paused = yield* pause(flusher, "write", () => true)
        yield* clientOf(flusher).commit(setWrites(0, 2000))
        yield* paused.begun
        const other = yield* openScoped(options)
        // Small commits could refill the log during each further flush, so the paused flush must be enough.
        other["flusher"].flushIfDue = () => {}
        Object.assign(other.committer["options"], { maxStallMillis: 0 })
        const { commit } = clientOf(other)
        for (let from = first; other.backlog.admits(1); from += 40) yield* commit(setWrites(from, from + 40, "2"))
        yield* paused.end
        yield* Effect.promise(() => other.logReader.catchUp())
        assert.strictEqual((yield* commit(setWrites(5000, 6000)))._tag, "Committed")
      })
    )

    it.live("if a process dies in a flush, a writer that waits for it takes over", () =>
      Effect.gen(function* () {
        const options = { ...fresh(), ...small }
        yield* dieInFlush(options, 2000)
        const other = yield* openScoped(options)
        assert.strictEqual((yield* clientOf(other).commit(setWrites(2000, 3000)))._tag, "Committed")
        assert.isAbove(other.localState.head.flushedTo, 0)
      })
    )

    it.live("if a process dies in a flush, short-lived processes take over, too", () =>
      Effect.gen(function* () {
        const options = { ...fresh(), flushRows: 1 }
        yield* dieInFlush(options, 1)
        for (let i = 0; i < 6; i++)
          yield* Effect.scoped(Effect.flatMap(openScoped(options), (store) => clientOf(store).set("a", "1")))
        assert.isAbove((yield* openScoped(options)).localState.head.flushedTo, 0)
      })
    )

    it.live("if no flush succeeds, a commit fails and writes nothing. Commits succeed once the shards respond", () =>
      Effect.gen(function* () {
        const options = { ...fresh(), ...small }
        const store = yield* openScoped(options)
        Object.assign(store.committer["options"], { maxStallMillis: 100 })
        const write = store.cluster.write.bind(store.cluster)
        store.cluster.write = async (object, operation) =>
          object.startsWith("cells-") ? codes.timedOut : write(object, operation)
        const { commit } = clientOf(store)
        yield* commit(setWrites(0, 2000))
        const error = yield* Effect.catchDefect(commit(setWrites(2000, 3000)), Effect.succeed)
        assert.match(String(error), /The log of .* is full.*Nothing was written/)
        const { cells } = yield* Effect.promise(() => readOf(store, { keys: [keyAt(2000)], ranges: [] }))
        assert.deepStrictEqual(cells, [undefined])
        assert.strictEqual(
          (yield* clientOf(yield* openScoped(options)).commit(setWrites(2000, 3000)))._tag,
          "Committed"
        )
      })
    )

    it.live("a batch with more cells than one request may write waits for a flush between its requests", () =>
      Effect.gen(function* () {
        const options = fresh()
        const backend = yield* CephBackend.make(options)
        const { request } = client(backend)
        const batch = [setWrites(0, 45_000), setWrites(45_000, 61_000)].map((writes) => ({
          ...request(writes),
          resolvedBelow: 0
        }))
        assert.deepStrictEqual(
          (yield* backend.commit(batch)).map(({ _tag }) => _tag),
          ["Committed", "Committed"]
        )
        assert.strictEqual((yield* openScoped(options)).localState.unflushed.cells, 16_000)
      })
    )
  },
  { store: isFullScale ? "bluestore" : "memstore" }
)
