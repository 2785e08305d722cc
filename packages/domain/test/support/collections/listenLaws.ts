/** Tests that a subscriber misses nothing once `Changes.listen` has returned. */
import assert from "node:assert/strict"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { Backend } from "../../../src/backend/Backend.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DTopic from "../../../src/data/collections/topic/DTopic.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import { listen, reportListening } from "../../../src/stm/waiting/listen.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import type { Law } from "./concurrentLaws.ts"

const value = Schema.Int

export const listened = {
  topic: DTopic.make("listen-topic", { value }),
  map: DMap.make("listen-map", { key: value, value }),
  counter: DCounter.make("listen-counter"),
  jobs: DJobs.make("listen-jobs", { value })
}

interface Source<R> {
  /** Has each number that is written. */
  readonly stream: Stream.Stream<unknown, unknown, R>
  readonly write: (n: number) => Effect.Effect<unknown, unknown, R>
}

interface Handles<R> {
  readonly topic: Pick<DTopic.DTopic<number, R>, "messages" | "publish">
  readonly map: DMap.DMap<number, number, R>
  readonly counter: DCounter.DCounter<R>
  readonly jobs: Pick<DJobs.DJobs<number, unknown, R>, "add" | "events">
}

const valueOf = (element: object) => ("value" in element ? element.value : element)

/** Takes `listened`, or its remote handles. */
export const sourcesOf = <R>({ counter, jobs, map, topic }: Handles<R>): ReadonlyArray<Source<R>> => [
  { stream: Stream.map(topic.messages(), valueOf), write: topic.publish },
  { stream: Stream.map(map.changes(), valueOf), write: (n) => map.set(n, n) },
  { stream: Stream.map(counter.changes(), valueOf), write: counter.set },
  {
    stream: Stream.map(jobs.events(), (event) => ("id" in event ? Number(event.id) : event)),
    write: (n) => jobs.add(n, { id: String(n) })
  }
]

/** The first two writes open a collection. Later ones need no read, so they can overtake the start of a stream. */
const earlier = [0, 1]

const first = <E, R>(stream: Stream.Stream<unknown, E, R>) => Stream.runCollect(Stream.take(stream, 1))

/** Checks that a stream has exactly what is written after `listen`, also if it is read in parts. */
export const checkListening = Effect.fnUntraced(function* <R>({ stream, write }: Source<R>) {
  yield* Effect.forEach(earlier, write)
  const listening = yield* listen(stream)
  yield* Effect.forEach([2, 3, 4], write)
  assert.deepEqual([yield* first(listening), yield* first(listening)], [[2], [3]])
}, Effect.scoped)

/** The stream that it is merged with listens immediately, or has an element immediately. */
export const checkMerged = Effect.fnUntraced(function* <R>({ stream, write }: Source<R>) {
  const prompt = Stream.fromEffectDrain(reportListening)
  const merges = [
    Stream.merge(prompt, stream),
    Stream.mergeAll([prompt, stream], { concurrency: "unbounded" }),
    Stream.merge(Stream.make("other"), stream)
  ]
  for (const [i, merged] of merges.entries()) {
    const listening = Stream.filter(yield* listen(merged), (element) => element !== "other")
    yield* write(10 + i)
    assert.deepEqual(yield* first(listening), [10 + i])
  }
}, Effect.scoped)

export const listenLaws: ReadonlyArray<Law> = [
  {
    name: "listen: messages, changes and events have all that another process writes afterwards",
    run: Effect.gen(function* () {
      const other = yield* Layer.build(Store.layer(Layer.succeed(Backend, (yield* Store).engine.backend)))
      for (const { stream, write } of sourcesOf(listened)) {
        const source = { stream, write: (n: number) => Effect.provideContext(write(n), other) }
        yield* Effect.andThen(checkListening(source), checkMerged(source))
      }
    }).pipe(Effect.scoped)
  },
  {
    name: "listen: a stream has what its own process writes while it starts",
    run: Effect.gen(function* () {
      for (const { stream, write } of sourcesOf(listened)) {
        yield* Effect.forEach(earlier, write)
        const reader = yield* Effect.forkChild(first(stream), { startImmediately: true })
        yield* Effect.forEach([2, 3], write)
        assert.deepEqual(yield* Fiber.join(reader), [2])
      }
    })
  },
  {
    name: "listen: returns for the store's changes and for a snapshot, and fails if the stream can't begin",
    run: Effect.gen(function* () {
      yield* Effect.asVoid(listen(Stream.drain(Store.changes())))
      yield* Effect.asVoid(listen(listened.map.follow()))
      const { reason } = yield* Effect.flip(listen(listened.map.changes({ from: -1 })))
      assert.equal(reason._tag, "InvalidInput")
    }).pipe(Effect.scoped)
  }
]
