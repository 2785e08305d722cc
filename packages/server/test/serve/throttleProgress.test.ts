/**
 * `changesWithRareProgress`: a client's change stream learns of commits to other keys only through an occasional
 * `Progress`, which has their version.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Queue, Schema, Stream } from "effect"
import { TestClock } from "effect/testing"
import { DMap, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import type { ChangesRequest } from "@weft/domain/core/commits/Commit"
import { Value } from "@weft/domain/core/values/Value"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { changesWithRareProgress } from "../../src/serve/store/throttleProgress.ts"
import { serve } from "../support/served.ts"

const set = (store: Backend["Service"], key: string) =>
  Effect.sync(() => {
    const id = { client: "test", sequence: store.sync!.version + 1 }
    const writes = [{ _tag: "Set", key, value: new Value(new Uint8Array(1)) } as const]
    store.sync!.commit([{ id, resolvedBelow: id.sequence, base: 0, atMillis: 0, reads: [], ranges: [], writes }])
  })

/** Returns the versions of each `Progress`. The store has 600 commits at first, and 1,000 more while the stream runs. */
const progressOf = Effect.fnUntraced(function* (progress: ChangesRequest["progress"], millisPerCommit = 0) {
  const store = MemoryBackend.make({ limits: { recentCommits: 1600 } })
  yield* Effect.replicateEffect(set(store, "other"), 600)
  // Like the stream of a client that acknowledges slowly, this one has a `Progress` for each commit.
  const busy = { ...store, changes: (request: ChangesRequest) => store.changes({ ...request, progress: true }) }
  const request = { from: 590, ranges: [{ start: "own", end: "own\0" }], values: true, progress }
  const found = yield* changesWithRareProgress(busy, request).pipe(
    Stream.takeWhile((change) => change._tag === "Progress"),
    Stream.runCollect,
    Effect.forkChild({ startImmediately: true })
  )
  for (let i = 0; i < 1000; i++) {
    if (i % 100 === 0) yield* TestClock.adjust(100 * millisPerCommit)
    yield* Effect.andThen(set(store, "other"), Effect.replicateEffect(Effect.yieldNow, 4))
  }
  yield* set(store, "own")
  return (yield* Fiber.join(found)).map(({ version }) => version)
})

it.effect("a stream catches up, and then has a Progress for each quarter of the log, or each second", () =>
  Effect.gen(function* () {
    assert.deepStrictEqual(yield* progressOf(undefined), [600, 1000, 1400])
    assert.deepStrictEqual(yield* progressOf(undefined, 4), [600, 801, 1101, 1401])
  })
)

it.effect("a stream can ask for each Progress, or for none", () =>
  Effect.gen(function* () {
    assert.lengthOf(yield* progressOf(true), 1001)
    assert.deepStrictEqual(yield* progressOf(false), [])
  })
)

it.live("a live query asks a server for no Progress, and a change stream for enough to resume", () =>
  Effect.gen(function* () {
    const store = MemoryBackend.make()
    const map = DMap.make("map", { key: Schema.Int, value: Schema.Int })
    const asked = yield* Queue.unbounded<ChangesRequest>()
    const changes = (request: ChangesRequest) => {
      if (request.ranges?.some(({ start }) => start.includes("map"))) Queue.offerUnsafe(asked, request)
      return store.changes(request)
    }
    const port = yield* serve({}, Layer.succeed(Backend, { ...store, changes }))
    const client = yield* Layer.build(Store.layer(RemoteStore.layer({ url: `weft://127.0.0.1:${port}` })))
    const requestOf = <A, E>(stream: Stream.Stream<A, E, Store>) =>
      Effect.andThen(Effect.forkScoped(Effect.provideContext(Stream.runDrain(stream), client)), Queue.take(asked))
    assert.strictEqual((yield* requestOf(Tx.live(map.get(0)))).progress, false)
    assert.strictEqual((yield* requestOf(map.changes())).progress, undefined)
  })
)
