/** An import without `replace` erases nothing that a process writes meanwhile, at whichever line that happens. */
import { assert, expect, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as Archive from "../../src/admin/archive/Archive.ts"
import { Importer } from "../../src/admin/archive/Importer.ts"
import { hasCode } from "../../src/backend/errors.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { StoreError } from "../../src/backend/StoreError.ts"
import { restoreMarker } from "../../src/core/SystemKeys.ts"
import { blockBytes } from "../../src/core/values/blockBytes.ts"
import { fromCounter } from "../../src/core/values/Value.ts"
import { DBytes, DCounter, DDoc, DJobs, DList, DMap, DQueue, DRef, DSet, DTopic, Store, Tx } from "../../src/index.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import { OutboxCells } from "../../src/work/jobs/stored/OutboxCells.ts"
import { OnDeadQueue } from "../../src/work/jobs/stored/states/OnDeadQueue.ts"
import { exportText, importText, inNewStore } from "../support/collections/archiveLaws.ts"
import * as FarStore from "../support/FarStore.ts"

type Step<A = unknown> = Effect.Effect<A, unknown, Store>

/** Imports each line in a step of its own, and runs `write` when `line` is stored. */
const importWith = (
  collections: ReadonlyArray<{ name: string }>,
  text: string,
  line: number,
  write: Step,
  replace = false
) =>
  Archive.import(collections, Stream.succeed(text.replaceAll("\n", "\n".repeat(Importer.stepLines))), { replace }).pipe(
    Stream.runForEach((progress) => (progress.line === line * Importer.stepLines ? write : Effect.void))
  )

const [key, value] = [Schema.String, Schema.Int]
const map = DMap.make("c", { key, value })
const set = DSet.make("c", { value })
const ref = DRef.make("c", { value, initial: 0 })
const counter = DCounter.make("c")
const counters = DCounter.byKey("c", { key })
const list = DList.make("c", { value })
const bytes = DBytes.make("c")
const doc = DDoc.make("c", { value: Schema.Struct({ a: value, b: value }), initial: { a: 0, b: 0 } })
const queue = DQueue.make("c", { value })
const jobs = DJobs.make("c", { value })
const topic = DTopic.make("c", { value })

const publish = Effect.andThen(topic.publishAll([1, 2]), topic.subscribe("reader"))
const block = (byte: number) => new Uint8Array([byte])

/** For each kind: the collection, its exported content, a write, and the lines after which that write stops the import. */
const kinds: Record<string, readonly [{ name: string }, Step, Step, ReadonlyArray<number>]> = {
  DMap: [
    map,
    map.setMany([
      ["a", 1],
      ["b", 2]
    ]),
    map.set("b", 7),
    [1, 2, 3]
  ],
  "DMap, with another key": [map, map.set("a", 1), map.set("b", 7), [1]],
  DSet: [set, set.add(1), set.add(1, { timeToLive: "1 day" }), [1, 2]],
  DRef: [ref, ref.set(1), ref.set(7), [1, 2]],
  DCounter: [counter, counter.add(1), counter.add(7), [1, 2]],
  "DCounter.byKey": [
    counters,
    Effect.all([counters.add("a", 1), counters.add("b", 1)]),
    counters.add("b", 7),
    [1, 2, 3]
  ],
  DList: [list, list.appendAll([1, 2]), list.append(7), [1, 2, 3]],
  "DBytes, its size": [bytes, bytes.write(0, block(1)), bytes.write(blockBytes, block(7)), [1, 2]],
  "DBytes, a block": [bytes, bytes.write(0, block(1)), bytes.write(0, block(7)), [1, 2, 3]],
  DDoc: [doc, doc.set({ a: 1, b: 2 }), doc.at("b").set(7), [1, 2, 3, 4]],
  DQueue: [queue, queue.offerAll([1, 2]), queue.offer(7), [1]],
  DJobs: [jobs, Effect.all([jobs.add(1, { id: "a" }), jobs.add(2, { id: "b" })]), jobs.add(7, { id: "b" }), [1, 2, 3]],
  DTopic: [topic, publish, topic.subscribe("reader", { from: "start" }), [1, 2, 3, 4]]
}

for (const [kind, [collection, fill, write, expected]] of Object.entries(kinds))
  it.effect(`${kind}: an import stops before it would erase a write, and only then`, () =>
    Effect.gen(function* () {
      const text = yield* inNewStore(Effect.andThen(fill, exportText([collection])))
      const stoppedAfter: Array<number> = []
      for (let line = 1; line < text.split("\n").length; line++)
        yield* inNewStore(
          Effect.gen(function* () {
            const result = yield* Effect.result(importWith([collection], text, line, write))
            if (Result.isSuccess(result)) return
            assert.isTrue(StoreError.is(result.failure) && hasCode(result.failure, "NotEmpty"), String(result.failure))
            stoppedAfter.push(line)
            yield* importWith([collection], text, line, write, true)
          })
        )
      assert.deepStrictEqual(stoppedAfter, expected)
    })
  )

it.effect("an import keeps what a worker has made of the imported items", () =>
  Effect.gen(function* () {
    const ledger = DMap.make("ledger", { key: Schema.Int, value })
    const text = yield* inNewStore(
      Effect.andThen(Effect.all([queue.offer(1), ledger.set(0, 1)]), exportText([queue, ledger]))
    )
    const book = Tx.transact(Effect.flatMap(queue.take, (id) => ledger.set(id, 250)))
    const error = yield* Effect.flip(importWith([queue, ledger], text, 3, book))
    expect(String(error)).toMatchSnapshot()
    assert.deepStrictEqual(yield* ledger.entries(), [[1, 250]])
  }).pipe(inNewStore)
)

for (const [what, prefix] of [
  ["a job for another partition", new OutboxCells(jobs.name).jobs],
  ["a death that `onDead` has not handled", new OnDeadQueue(jobs.name).list]
] as const)
  it.effect(`a job queue that has only ${what} is not empty`, () =>
    Effect.gen(function* () {
      const text = yield* exportText([jobs])
      yield* Operation.make(Store, "work", (tx) => tx.set(`${prefix}a`, fromCounter(1)))
      assert.include(String(yield* Effect.flip(importText([jobs], text))), "is not empty")
    }).pipe(inNewStore)
  )

it.effect("only an import with `replace` ends a pause of a job queue or of a group", () =>
  Effect.gen(function* () {
    const group = jobs.group("ada")
    const rateLimit = { max: 5, per: "1 minute" } as const
    const add = jobs.add(1, { group: "ada" })
    const limit = Effect.all([jobs.setLimits({ maxActive: 3 }), group.setLimits({ rateLimit })])
    const pauses = Effect.map(Effect.all([jobs.controls, group.controls]), (all) => all.map(({ isPaused }) => isPaused))
    for (const [fill, maxActive] of [
      [add, undefined],
      [Effect.andThen(add, limit), 3]
    ] as const) {
      const text = yield* inNewStore(Effect.andThen(fill as Step, exportText([jobs])))
      yield* Effect.gen(function* () {
        yield* Effect.all([jobs.pause, group.pause, importText([jobs], text)])
        assert.deepStrictEqual([yield* pauses, (yield* jobs.controls).maxActive], [[true, true], maxActive])
        yield* importText([jobs], text, true)
        assert.deepStrictEqual(yield* pauses, [false, false])
      }).pipe(inNewStore)
    }
  })
)

it.live("an import stops emptying a collection when a restore begins", () =>
  Effect.gen(function* () {
    const server = MemoryBackend.make()
    const { run } = yield* FarStore.openProcess(server)
    const text = yield* run(exportText([set]))
    yield* run(Tx.transact(Effect.all(Array.from({ length: 1_500 }, (_, i) => set.add(i)))))
    const mark = Effect.orDie(run(Operation.make(Store, "restore", (tx) => tx.set(restoreMarker, fromCounter(1)))))
    const far = FarStore.remote(server, { there: Effect.void })
    const importer = yield* FarStore.openProcess({
      ...far,
      commit: (requests) =>
        Effect.tap(far.commit(requests), () =>
          requests.some(({ writes }) => writes.some(({ _tag }) => _tag === "DeleteRange")) ? mark : Effect.void
        )
    })
    assert.include(String(yield* Effect.flip(importer.run(importText([set], text, true)))), "being restored")
  })
)
