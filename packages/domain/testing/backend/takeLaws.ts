/** Tests that every store must pass for takes. The store chooses the cells of a take, so concurrent ones never conflict. */
import * as Effect from "effect/Effect"
import type { Reply } from "../../src/core/commits/Commit.ts"
import { maxTakenBytes } from "../../src/core/commits/Limits.ts"
import { prefixEnd } from "../../src/core/keys/Key.ts"
import { encode } from "../../src/core/keys/KeyCodec.ts"
import {
  add,
  assert,
  changesUpTo,
  Client,
  deleteKey,
  expectCommitted,
  expectExceeded,
  expectRefused,
  keysIn,
  law,
  type Law,
  set,
  take,
  versionOf
} from "./Law.ts"
import { bytesValue, cellToArray, contentOf } from "./values.ts"

/** What each take of a request has moved, as `key=content`. */
const takenBy = (reply: Reply | undefined): ReadonlyArray<ReadonlyArray<string>> | undefined => {
  const version = expectCommitted(reply)
  const taken = reply?._tag === "Committed" ? reply.taken : undefined
  assert.ok(taken?.flat().every(({ cell }) => cell.version === version) ?? true)
  return taken?.map((moved) => moved.map(({ cell, key }) => `${key}=${contentOf(cell.value)}`))
}

export const takeLaws: ReadonlyArray<Law> = [
  law("a take moves the first cells of a prefix, overwrites what is there, and is in the change stream", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const before = yield* client.write(
        set("p", "p"),
        set("q2", "b"),
        set("q1", "a"),
        set("q3", "c"),
        set("t2!", "old")
      )
      assert.deepEqual(takenBy(yield* client.commitOne({ writes: [take("q", 2, "t", "!")] })), [["t1!=a", "t2!=b"]])
      assert.deepEqual(yield* keysIn(store), ["p", "q3", "t1!", "t2!"])
      const [commit] = yield* changesUpTo(store, before, before + 1)
      assert.deepEqual(
        commit?._tag === "Commit" && commit.changes.map(({ before, key }) => [key, before && contentOf(before.value)]),
        [
          ["q1", "a"],
          ["q2", "b"],
          ["t1!", undefined],
          ["t2!", "old"]
        ]
      )
    })
  ),
  law("a stream that covers only the target of a take reports the moved value", ({ store }) =>
    Effect.gen(function* () {
      const [from, to] = [encode(["waiting"]), encode(["active"])]
      const client = new Client(store, "one")
      const before = yield* client.write(set(`${from}1`, "a"))
      const version = yield* client.write(take(from, 1, to))
      const [change] = yield* changesUpTo(store, before, version, { ranges: [{ start: to, end: prefixEnd(to) }] })
      assert.deepEqual(change?._tag === "Commit" && change.changes.map(({ after }) => cellToArray(after)), [
        ["a", version]
      ])
    })
  ),
  law("a take without a target deletes, and one that finds nothing uses no version", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const version = yield* client.write(set("q1", "a"), set("r", "r"))
      const replies = yield* client.commit({ writes: [take("q", 5)] }, { writes: [take("q", 5, "t")] })
      assert.deepEqual(replies.map(takenBy), [[["q1=a"]], [[]]])
      assert.deepEqual([yield* keysIn(store), yield* versionOf(store)], [["r"], version + 1])
    })
  ),
  law("a take sees the earlier requests of its batch and the earlier writes of its request", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      yield* client.write(set("q1", "a"), set("q3", "c"), set("q5", "e"), set("q6", "f"))
      const replies = yield* client.commit(
        { writes: [deleteKey("q1"), set("q4", "d")] },
        { writes: [set("q2", "b"), deleteKey("q3"), take("q", 3, "t"), take("t", 1, "u"), set("q0", "z")] }
      )
      assert.deepEqual(takenBy(replies[1]), [["t2=b", "t4=d", "t5=e"], ["u2=b"]])
      assert.deepEqual(yield* keysIn(store), ["q0", "q6", "t4", "t5", "u2"])
    })
  ),
  law("a take finds what was written after an earlier take of its batch found nothing", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      yield* client.write(set("s1", "c"))
      const replies = yield* client.commit(
        { writes: [take("q", 1), take("r", 1), take("s", 1, "t"), take("s", 1)] },
        { writes: [set("q1", "a"), take("q", 1), set("r1", "b")] },
        { writes: [take("r", 1), take("q", 1)] }
      )
      assert.deepEqual(replies.map(takenBy), [[[], [], ["t1=c"], []], [["q1=a"]], [["r1=b"], []]])
    })
  ),
  law("a request that takes only what it has set uses no version", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const version = yield* client.write(set("r", "r"))
      assert.deepEqual(takenBy(yield* client.commitOne({ writes: [set("q1", "a"), take("q", 1)] })), [["q1=a"]])
      assert.equal(yield* versionOf(store), version)
    })
  ),
  law("a counter that takes move away and back reports its sum, and stays a counter", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      yield* client.write(add("c", 5))
      const counted = { writes: [add("c", 1), take("c", 1, "t"), take("t", 1, "c")] }
      const replies = [...(yield* client.commit(counted, counted)), yield* client.commitOne(counted)]
      assert.deepEqual(
        replies.map(takenBy),
        [6, 7, 8].map((sum) => [[`t=${sum}`], [`c=${sum}`]])
      )
      assert.deepEqual(yield* keysIn(store), ["c"])
    })
  ),
  law("concurrent takes never conflict, and each cell goes to one of them", ({ store }) =>
    Effect.gen(function* () {
      const names = Array.from({ length: 24 }, (_, i) => `${10 + i}`)
      const base = yield* new Client(store, "one").write(...names.map((name) => set(`q${name}`, name)))
      const replies = yield* Effect.forEach(
        names.slice(0, 12),
        (name) => store.commit([new Client(store, name).request(base, { writes: [take("q", 2, "t")] })]),
        { concurrency: "unbounded" }
      )
      assert.deepEqual(
        replies
          .flat()
          .flatMap((reply) => takenBy(reply)!.flat())
          .sort(),
        names.map((name) => `t${name}=${name}`)
      )
    })
  ),
  law("a take that is sent again moves nothing more", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const request = client.request(yield* client.write(set("q1", "a"), set("q2", "b")), {
        writes: [take("q", 1, "t")]
      })
      const version = expectCommitted((yield* store.commit([request]))[0])
      assert.equal(expectCommitted((yield* store.commit([request]))[0]), version)
      assert.deepEqual(yield* keysIn(store), ["q2", "t1"])
    })
  ),
  law("the takes of a request stop at maxTakenBytes, but each moves one cell", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const value = bytesValue(new Uint8Array(90_000).fill(0x7e))
      const fitting = Math.floor(maxTakenBytes / (value.size + 3))
      for (let i = 0; i < fitting + 3; i++) yield* client.write(set(`q${10 + i}`, value))
      const taken = takenBy(yield* client.commitOne({ writes: [take("q", 100, "t"), take("q", 100, "u")] }))
      assert.deepEqual(
        taken?.map(({ length }) => length),
        [fitting, 1]
      )
    })
  ),
  law("a take is refused if its prefixes overlap, its limit is below 1, or a new key is too long", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const long = "q".repeat(store.capabilities.limits.keyBytes)
      yield* client.write(set("q1", "a"), set(long, "b"))
      for (const write of [take("q", 1, "qq"), take("qq", 1, "q"), take("q", 0, "t"), take("q", 1.5, "t")])
        expectRefused(yield* client.commitOne({ writes: [write] }), "InvalidInput")
      expectExceeded(yield* client.commitOne({ writes: [take("q", 2, "t", "!")] }), store, "keyBytes")
      assert.deepEqual(yield* keysIn(store), ["q1", long])
    })
  )
]
