/** Streams resume at their position when their client fails over to another server. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { expect, it } from "vitest"
import { Backup, DMap, DTopic, type Store, Tx } from "@weft/domain"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import { until } from "@weft/domain/test/until"
import * as Collections from "../../src/Collections.ts"
import { run } from "../support/served.ts"
import { twoServers } from "../support/twoServers.ts"

const all = {
  map: DMap.make("map", { key: Schema.Int, value: Schema.Int }),
  topic: DTopic.make("topic", { value: Schema.Int }),
  space: StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.Int]) })
}
const { map, space, topic } = Collections.remote(all)

interface Subject {
  readonly add: (n: number) => Effect.Effect<unknown, unknown, Store>
  readonly numbers: Stream.Stream<unknown, unknown, Collections.Remote>
}

const subjects: Record<string, Subject> = {
  changes: { add: (n) => all.map.set(n, n), numbers: Stream.map(map.changes(), (each) => "key" in each && each.key) },
  messages: { add: all.topic.publish, numbers: Stream.map(topic.messages(), ({ value }) => value) },
  notify: {
    add: (n) => all.space.out([n]),
    numbers: Stream.map(space.notify([any]), (each) => each._tag === "Out" && each.tuple[0])
  }
}

it.each(Object.entries(subjects))(
  "%s misses and repeats nothing across failovers, even before its first element",
  (_, { add, numbers }) =>
    run(
      Effect.gen(function* () {
        const { client, local } = yield* twoServers(all)
        const { disconnect, failOver, use } = yield* client()
        const seen: Array<unknown> = []
        const count = (length: number) =>
          until(
            Effect.sync(() => seen.length),
            (now) => now >= length
          )
        const addMany = (...ns: ReadonlyArray<number>) => local(Tx.transact(Effect.forEach(ns, (n) => add(n))))
        yield* addMany(0)
        const reading = yield* Effect.forkChild(use(Stream.runForEach(numbers, (n) => Effect.sync(() => seen.push(n)))))
        // The stream has begun when later calls are answered.
        yield* use(Effect.replicateEffect(map.size, 5))
        yield* disconnect
        yield* addMany(1, 2)
        yield* failOver
        yield* Effect.raceFirst(count(2), Fiber.join(reading))
        yield* disconnect
        yield* addMany(3)
        yield* failOver
        yield* addMany(4)
        yield* Effect.raceFirst(count(4), Fiber.join(reading))
        expect(seen).toEqual([1, 2, 3, 4])
      })
    )
)

it("if the store begins an epoch during the handler of a subscription, the next message has hasMissed", () =>
  run(
    Effect.gen(function* () {
      const { client, local } = yield* twoServers(all)
      const { use } = yield* client()
      const { process } = yield* use(topic.subscribe("mails"))
      yield* local(all.topic.publishAll([1, 2, 3]))
      yield* use(process(() => local(Backup.raiseEpoch())))
      const next = use(process(({ hasMissed, value }) => Effect.succeed([value, hasMissed])))
      expect([yield* next, yield* next]).toEqual([
        [2, true],
        [3, false]
      ])
    })
  ))
