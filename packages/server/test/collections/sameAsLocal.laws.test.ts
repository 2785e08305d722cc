/**
 * Remote handles are a second implementation of each collection. This file makes each call below on a local and on a
 * remote handle, as it is and with one invalid argument at a time. Both must have the same outcome, call the same
 * callbacks, and leave the same content.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import { inspect } from "node:util"
import { expect, it } from "vitest"
import { DBytes, DCounter, DDoc, DJobs, DList, DMap, DPriorityQueue, DRef, DSet, DTopic, Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Collections from "../../src/Collections.ts"
import { protocol, serve } from "../support/connection.ts"
import { type Call, effectOf, endOf, kept, spoilt } from "../support/spoiltCalls.ts"
import { longQueueTime } from "../support/longQueueTime.ts"

interface Kind {
  readonly make: () => object
  /** Runs before each call. */
  readonly prepare: ReadonlyArray<Call>
  readonly content: Call
  readonly calls: ReadonlyArray<Call>
}

const value = Schema.Int
const expiry = { timeToLive: 1_000 }
const range = { from: "a", limit: 2 }
const next = (n: number) => n + 1

const kinds: Readonly<Record<string, Kind>> = {
  DMap: {
    make: () => DMap.make("it", { key: Schema.String, value }),
    prepare: [["clear"], ["set", "a", 1], ["set", "b", 2]],
    content: ["entries"],
    calls: [
      ["get", "a"],
      ["getMany", ["a"]],
      ["set", "a", 3, expiry],
      ["getAndSet", "a", 3, expiry],
      ["setMany", [["a", 3]], expiry],
      ["getOrSet", "a", () => 3, expiry],
      ["getOrSet", "c", () => 3, expiry],
      ["compareAndSet", "c", "empty", 3],
      ["compareAndSet", "c", 1, kept],
      ["update", "a", next, expiry],
      ["update", "c", next],
      ["modify", "a", next, expiry],
      ["modify", "c", next],
      ["modifyAt", "a", Option.map(next), expiry],
      ["modifyAt", "c", Option.map(next)],
      ["remove", "a"],
      ["removeMany", ["a"]],
      ["removeRange", { prefix: "a" }],
      ["removeRange", { after: "a", through: "b" }],
      ["entries", range],
      ["keys", { prefix: "a" }],
      ["first", range],
      ["takeFirst", range],
      ["stream", range],
      ["page", range],
      ["page", { limit: 1, cursor: "a" }],
      ["evictExpired", 1]
    ]
  },
  DSet: {
    make: () => DSet.make("it", { value: Schema.String }),
    prepare: [["clear"], ["add", "a"]],
    content: ["values"],
    calls: [
      ["has", "a"],
      ["add", "b", expiry],
      ["addMany", ["b"], expiry],
      ["remove", "a"],
      ["removeRange", { from: "a" }],
      ["values", range],
      ["takeFirst", range]
    ]
  },
  DRef: {
    make: () => DRef.make("it", { value, initial: 0 }),
    prepare: [["reset"]],
    content: ["get"],
    calls: [
      ["set", 2, expiry],
      ["getAndSet", 2, expiry],
      ["update", next],
      ["updateAndGet", next],
      ["getAndUpdate", next],
      ["modify", (n: number) => ["result", n + 1]],
      ["compareAndSet", "empty", 2]
    ]
  },
  DDoc: {
    make: () =>
      DDoc.make("it", { value: Schema.Struct({ a: value, b: Schema.optionalKey(Schema.String) }), initial: { a: 0 } }),
    prepare: [["set", { a: 1 }]],
    content: ["get"],
    calls: [
      ["set", { a: 2, b: "b" }],
      ["update", ({ a }: { a: number }) => ({ a: a + 1 })],
      ["at", "a"]
    ]
  },
  DCounter: {
    make: () => DCounter.make("it"),
    prepare: [["set", 1]],
    content: ["get"],
    calls: [
      ["add", 1],
      ["addAndGet", 1],
      ["set", 2]
    ]
  },
  "DCounter.byKey": {
    make: () => DCounter.byKey("it", { key: Schema.String }),
    prepare: [["clear"], ["add", "a", 1]],
    content: ["entries"],
    calls: [
      ["get", "a"],
      ["add", "a", 1, expiry],
      ["addAndGet", "b", 1, expiry],
      ["reset", "a"],
      ["entries", range]
    ]
  },
  DList: {
    make: () => DList.make("it", { value }),
    prepare: [["clear"], ["appendAll", [1, 2, 3]]],
    content: ["values"],
    calls: [
      ["get", 1],
      ["set", 1, 5],
      ["appendAll", [4]],
      ["insert", 1, 5],
      ["remove", 1],
      ["indexOf", 2],
      ["count", 2],
      ["removeValue", 2],
      ["values", { from: 1, until: 2 }]
    ]
  },
  DBytes: {
    make: () => DBytes.make("it"),
    prepare: [
      ["resize", 0],
      ["append", Uint8Array.of(1, 2, 3)]
    ],
    content: ["read"],
    calls: [
      ["read", { from: 1, until: 2 }],
      ["write", 1, Uint8Array.of(4)],
      ["resize", 1]
    ]
  },
  DPriorityQueue: {
    make: () => DPriorityQueue.make("it", { value }),
    prepare: [["clear"], ["offerAll", [1, 2, 3]]],
    content: ["values"],
    calls: [
      ["offer", 4, { priority: 1, ...expiry }],
      ["offerIfRoom", 4, { delay: 1_000 }],
      ["offerAll", [4], { priority: 1 }],
      ["takeN", 1],
      ["takeBetween", 1, 2],
      ["pollUpTo", 2],
      ["values", 2],
      ["deadLetters", { limit: 2 }]
    ]
  },
  DTopic: {
    make: () => DTopic.make("it", { value }),
    prepare: [
      ["trim", { last: 0 }],
      ["publishAll", [1, 2]]
    ],
    content: ["values", 10],
    calls: [
      ["publish", 3],
      ["values", 1],
      ["trim", { last: 1 }]
    ]
  },
  DJobs: {
    make: () => DJobs.make("it", { value }),
    prepare: [["removeAll", "cancelled"]],
    content: ["counts"],
    calls: [
      [
        "add",
        1,
        { id: "a", name: "n", priority: 1, maxAttempts: 2, timeout: 1_000, keepResult: 1_000, uniqueFor: 1_000 }
      ],
      ["add", 1, { id: "b", delay: 1_000, group: { key: "g", concurrency: 1, rateLimit: { max: 1, per: 1_000 } } }],

      ["add", 1, { id: "c", at: 1_000, onDuplicate: "replace" }],
      ["add", 1, { id: "d", delay: 1_000, onDuplicate: "debounce", maxWait: 500, startWithin: 1_000 }],
      ["repeat", "r", 60_000, 1, { start: 1_000, end: 100_000 }],
      ["repeat", "c", 60_000, 1, { start: "2131-01-01", catchUp: "7 days" }],
      ["change", "b", { delay: 2_000, priority: 1 }],
      ["change", "b", { at: 1_000 }],
      ["cancel", "a"],
      ["list", "dead", { limit: 1 }],
      ["retryAll", "dead"],
      ["cancelAll", { state: ["dead"], group: "g", added: { from: 1 } }],
      ["setLimits", { maxActive: 1, rateLimit: { max: 1, per: 1_000 } }],
      ["hold", 1_000]
    ]
  }
}

const observe = Effect.fnUntraced(function* (handle: object, { content, prepare }: Kind, [method, ...args]: Call) {
  for (const call of prepare) yield* effectOf(handle, call)
  const called: Array<unknown> = []
  const recorded = args.map((arg) =>
    typeof arg === "function"
      ? (input: unknown) => {
          called.push(input)
          return arg(input)
        }
      : arg
  )
  const end = endOf(yield* Effect.exit(effectOf(handle, [method, ...recorded])))
  return inspect(
    { end, called, content: endOf(yield* Effect.exit(effectOf(handle, content))) },
    { depth: 5, breakLength: Infinity, compact: true, sorted: true }
  )
})

it.each(Object.entries(kinds))("%s: remote and local handles behave alike", (_, kind) =>
  Effect.gen(function* () {
    // The cast picks one kind of collection to stand for all kinds.
    const api = { it: kind.make() as DRef.DRef<number> }
    const ofServer = yield* Layer.build(Layer.fresh(Store.layer(MemoryBackend.layer())))
    const port = yield* Effect.provideContext(
      serve(Collections.rpcs(api), Collections.layerHandlers(api, longQueueTime)),
      ofServer
    )
    const connection = yield* TestClock.withLive(
      Layer.build(Collections.layerRemote(api).pipe(Layer.provide(protocol(port))))
    )
    const differences: Array<string> = []
    for (const [method, ...valid] of kind.calls) {
      for (const args of [valid, ...(spoilt(valid) as ReadonlyArray<typeof valid>)]) {
        const call: Call = [method, ...args]
        const local = yield* observe(api.it, kind, call)
        const remote = yield* Effect.provideContext(observe(Collections.remote(api).it, kind, call), connection)
        if (local !== remote)
          differences.push(
            `${inspect(call, { depth: 4, breakLength: Infinity, compact: true })}\n  local:  ${local}\n  remote: ${remote}`
          )
      }
    }
    expect(differences.join("\n")).toBe("")
  }).pipe(Effect.provide([Store.layerMemory, TestClock.layer()]), Effect.scoped, Effect.runPromise)
)
