/** Tests that every store must pass if it streams `signals`. */
import * as Effect from "effect/Effect"
import * as Queue from "effect/Queue"
import * as Stream from "effect/Stream"
import type { Key } from "../../src/core/keys/Key.ts"
import { channelOf, signalPart } from "../../src/core/keys/Signals.ts"
import type { Version } from "../../src/core/commits/Version.ts"
import { assert, Client, deleteKey, deleteRange, type Law, set, type Store, take } from "./Law.ts"

const skip: Law["skip"] = (_, { store }) => (store.signals === undefined ? "the store has no signals" : undefined)

const own = (name: string): Key => name + signalPart("own")

const follow = (store: Store, from: Version) =>
  Stream.toQueue(store.signals!(channelOf(own(""))!, from), { capacity: "unbounded" })

export const signalLaws: ReadonlyArray<Law> = [
  {
    name: "a stream of signals reports a change from before its start",
    skip,
    run: ({ store }) =>
      Effect.scoped(
        Effect.gen(function* () {
          const client = new Client(store, "one")
          const from = yield* client.write(set("other", "1"))
          const version = yield* client.write(set(own("a"), "1"))
          const first = yield* Effect.orDie(Queue.take(yield* follow(store, from)))
          assert.equal(first.version, version)
          if (first.keys !== "unknown") assert.deepEqual(first.keys, [own("a")])
        })
      )
  },
  {
    name: "a stream of signals has every kind of change on its channel, and no other key",
    skip,
    run: ({ store }) =>
      Effect.scoped(
        Effect.gen(function* () {
          const client = new Client(store, "one")
          const from = yield* client.write(set("other", "1"))
          yield* client.write(set(own("first"), "1"))
          const signals = yield* follow(store, from)
          yield* Effect.orDie(Queue.take(signals))
          const steps = [
            [["a", "b", "c"], set(own("a"), "1"), set(own("b"), "1"), set(own("c"), "1"), set("other", "2")],
            [["a"], deleteKey(own("a")), set(`a${signalPart("foreign")}`, "1")],
            [["b"], take("b", 1)],
            [["c"], deleteRange("c", "d")]
          ] as const
          let exact = 0
          for (const [names, ...writes] of steps) {
            const version = yield* client.write(...writes)
            let signal = yield* Effect.orDie(Queue.take(signals))
            while (signal.version < version && signal.keys === "unknown")
              signal = yield* Effect.orDie(Queue.take(signals))
            if (signal.keys === "unknown") continue
            assert.deepEqual(
              { version: signal.version, keys: signal.keys.toSorted() },
              { version, keys: names.map(own) }
            )
            exact++
          }
          assert.ok(exact > 0, "the stream has named no key")
        })
      )
  }
]
