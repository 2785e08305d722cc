/** What an engine remembers of past transactions takes a limited amount of memory. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Metric from "effect/Metric"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import { Calls } from "../../../src/backend/Calls.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { Journal } from "../../../src/core/commits/Journal.ts"
import { encodePart } from "../../../src/core/keys/KeyCodec.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { EngineMetrics, makeStats } from "../../../src/stm/client/EngineMetrics.ts"
import type { Engine } from "../../../src/stm/engine/Engine.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { collectGarbage } from "../../support/collectGarbage.ts"
import { later, raw, text } from "../support.ts"

const run = (body: (engine: Engine) => Effect.Effect<void, StoreError, Store>) =>
  Effect.runPromise(
    Effect.provide(
      Effect.flatMap(Store, ({ engine }) => body(engine)),
      Store.layer(Layer.sync(Backend, () => later(MemoryBackend.make())))
    )
  )

it("an engine does not keep large values that were written", () =>
  run(({ groupCommit }) =>
    Effect.gen(function* () {
      const { speculativeReads } = groupCommit!
      // Nobody writes this range, so it is reported as possibly changed only once the engine has evicted commits.
      const hasForgotten = () => speculativeReads.mayHaveChanged({ start: "y", end: "z" }, -1, -1)
      const value = text("x".repeat(1024 * 1024))
      yield* raw.run((tx) => tx.set("a", value))
      expect(hasForgotten()).toBe(false)
      for (let i = 0; i < 16; i++) yield* raw.run((tx) => tx.set("a", value))
      expect(hasForgotten()).toBe(true)
    })
  ))

it("an engine does not keep a queue for each key that ever had a conflict", () =>
  run(({ keyQueues }) =>
    Effect.sync(() => {
      for (let i = 0; i < 5_000; i++) keyQueues.startQueue(`key ${i}`)
      expect(keyQueues.size).toBeLessThanOrEqual(1_024)
    })
  ))

it("an engine does not keep the keys of many large commits for its waiters", () =>
  run(({ changeFeeds }) =>
    Effect.gen(function* () {
      yield* Effect.forkChild(Tx.transact(Effect.flatMap(raw.get("never"), (n) => Tx.check(n > 0))))
      // These keys are on no channel, so the waiter has the feed of all changes.
      const feed = changeFeeds!.feedFor(new Journal())
      while (feed.position < 0) yield* Effect.sleep(1)
      const since = feed.position
      const hasTouched = () => feed.hasTouched({ journal: new Journal() }, since)
      yield* raw.set("a", 1)
      while (feed.position < since + 1) yield* Effect.sleep(1)
      expect(hasTouched()).toBe(false)
      yield* raw.run((tx) => {
        for (let i = 0; i < 17_000; i++) tx.add(`key ${i}`, 1)
      })
      while (feed.position < since + 2) yield* Effect.sleep(1)
      expect(hasTouched()).toBe(undefined)
    })
  ))

it("an engine does not keep all that is written in a range that was read once", () =>
  run(({ groupCommit }) =>
    Effect.gen(function* () {
      const { rows } = groupCommit!.speculativeReads
      const known = () => rows.range({ start: "a", end: "b" })
      yield* raw.set("a", 1)
      // Reads what is not stored yet.
      yield* Effect.all([raw.set("a", 2), raw.keys("a", "b")], { concurrency: 2 })
      expect(known()).toHaveLength(1)
      const value = text("x".repeat(1024 * 1024))
      for (let i = 0; i < 20; i++) yield* raw.run((tx) => tx.set(`a${i}`, value))
      expect(known()?.length ?? 0).toBeLessThan(18)
    })
  ))

it("`Calls` does not retain the responses of finished store calls", async () => {
  const responses: Array<WeakRef<object>> = []
  const respond = () => {
    const response = { cells: [] }
    responses.push(new WeakRef(response))
    return response
  }
  const calls = new Calls(Context.empty())
  const call = Effect.map(Effect.yieldNow, respond)
  await Promise.all([1, 2, 3].map(() => new Promise<void>((end) => calls.start(call).addObserver(() => end()))))
  await new Promise(setImmediate)
  collectGarbage()
  expect(responses.map((response) => response.deref())).toEqual([undefined, undefined, undefined])
  await Effect.runPromise(calls.interruptAll)
})

it("an engine remembers the name of a DQueue only until its last handle is garbage-collected", () =>
  run((engine) =>
    Effect.gen(function* () {
      const open = (name: string) => {
        const opening = { name, kind: "DQueue", openedIn: undefined }
        engine.markOpened(opening)
        return opening
      }
      const isKnown = (name: string) => !engine.turnQueue.hotRanges.mayBeHot(encodePart(name))
      const kept = open("kept")
      for (const name of ["kept", "gone"]) open(name)
      while (isKnown("gone")) {
        collectGarbage()
        yield* Effect.sleep(1)
      }
      expect(isKnown(kept.name)).toBe(true)
    })
  ))

it("stores that are opened again and again register a bounded number of metrics", () => {
  const context = Context.make(Metric.MetricRegistry, new Map())
  for (let opened = 0; opened < 5; opened++) {
    const metrics = new EngineMetrics(makeStats(), context, Effect.runFork)
    for (let i = 0; i < 300; i++) metrics.conflict({ keys: [{ key: `store ${opened}, key ${i}` }], ranges: [] }, true)
  }
  expect(Metric.snapshotUnsafe(context).length).toBeLessThan(300)
})
