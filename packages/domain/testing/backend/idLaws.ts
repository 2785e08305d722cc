/**
 * Tests that every store must pass for request ids: a request that is sent again takes effect once, and a client can
 * ask for its outcome. A seal is a request that only settles the outcome of an id. The last tests are for epochs: a new
 * one begins if a store may have lost commits.
 */
import * as Effect from "effect/Effect"
import { sealRequest } from "../../src/core/machine/Machine.ts"
import * as Version from "../../src/core/commits/Version.ts"
import {
  add,
  assert,
  Client,
  expectCommitted,
  expectConflict,
  contents,
  deleteKey,
  keysIn,
  law,
  type Law,
  lawWithSmallLimit,
  expectRefused,
  set,
  expectTooOld,
  versionOf
} from "./Law.ts"

export const idLaws: ReadonlyArray<Law> = [
  law("a committed request that is sent again gets the same reply and has no further effect", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* versionOf(store)
      const request = client.request(base, { writes: [add("n", 1), set("a", "1")] })
      const first = expectCommitted((yield* store.commit([request]))[0])
      yield* client.write(set("a", "2"))
      for (let i = 0; i < 3; i++) assert.equal(expectCommitted((yield* store.commit([request]))[0]), first)
      assert.deepEqual(yield* contents(store, "n", "a"), [1, "2"])
      assert.equal(yield* versionOf(store), first + 1)
    })
  ),
  law("a rejected request that is sent again stays rejected, even if it would succeed now", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* client.write(set("a", "1"))
      const request = client.request(base, { reads: [{ key: "a", version: 0 }], writes: [set("b", "1")] })
      expectConflict((yield* store.commit([request]))[0])
      const refusal = client.request(base, { writes: [add("a", 1)] })
      expectRefused((yield* store.commit([refusal]))[0], "InvalidInput")
      yield* client.write(deleteKey("a"))
      expectConflict((yield* store.commit([request]))[0])
      expectConflict((yield* store.commit([refusal]))[0])
      assert.deepEqual(yield* keysIn(store), [])
    })
  ),
  law("an id that occurs twice in a batch takes effect once", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* versionOf(store)
      const request = client.request(base, { writes: [add("n", 1)] })
      const rejected = client.request(base, { reads: [{ key: "n", version: 9 }], writes: [add("n", 100)] })
      const replies = yield* store.commit([request, rejected, request, rejected])
      assert.equal(expectCommitted(replies[2]), expectCommitted(replies[0]))
      expectConflict(replies[1])
      expectConflict(replies[3])
      assert.deepEqual(yield* contents(store, "n"), [1])
    })
  ),
  law("duplicates that arrive together take effect once", ({ scale, store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      for (let i = 0; i < 10 * scale; i++) {
        const base = yield* versionOf(store)
        const request = client.request(base, { writes: [add("n", 1)] })
        const replies = yield* Effect.forEach([0, 1, 2, 3, 4], () => store.commit([request]), {
          concurrency: "unbounded"
        })
        const versions = new Set(replies.map(([reply]) => expectCommitted(reply)))
        assert.equal(versions.size, 1)
      }
      assert.deepEqual(yield* contents(store, "n"), [10 * scale])
    })
  ),
  law("a deletion that found nothing deletes nothing when it is sent again", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* versionOf(store)
      const request = client.request(base, { writes: [deleteKey("a")] })
      const version = expectCommitted((yield* store.commit([request]))[0])
      yield* client.write(set("a", "1"))
      assert.equal(expectCommitted((yield* store.commit([request]))[0]), version)
      assert.deepEqual(yield* contents(store, "a"), ["1"])
    })
  ),
  law("the outcome of an id equals its reply", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* versionOf(store)
      const requests = [
        client.request(base, { writes: [set("a", "1")] }),
        client.request(base, { reads: [{ key: "x", version: 9 }], writes: [set("b", "1")] }),
        client.request(base, { writes: [deleteKey("x")] }),
        client.request(base, { writes: [add("a", 1)] })
      ]
      const replies = yield* store.commit(requests)
      const outcomes = yield* Effect.forEach(requests, ({ id }) => store.outcome(id!))
      assert.deepEqual(outcomes, [
        { _tag: "Committed", version: expectCommitted(replies[0]) },
        { _tag: "Rejected" },
        { _tag: "Committed", version: expectCommitted(replies[2]) },
        { _tag: "Rejected" }
      ])
    })
  ),
  law("asking for the outcome of an unknown id rejects its request, even if that arrives later", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* versionOf(store)
      const late = client.request(base, { writes: [set("a", "1")] })
      assert.deepEqual(yield* store.outcome(late.id!), { _tag: "Rejected" })
      expectConflict((yield* store.commit([late]))[0])
      assert.deepEqual(yield* store.outcome(late.id!), { _tag: "Rejected" })
      assert.deepEqual(yield* keysIn(store), [])
      assert.equal(yield* versionOf(store), base, "asking for an outcome uses no version")
      assert.equal(yield* client.write(set("b", "1")), base + 1)
    })
  ),
  law("a seal returns the version of a committed id, rejects any other permanently, and writes nothing", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* versionOf(store)
      const done = client.request(base, { writes: [set("a", "1")] })
      const open = client.request(base, { writes: [set("b", "1")] })
      const version = expectCommitted((yield* store.commit([done]))[0])
      const replies = yield* store.commit([sealRequest(done.id!, base), { ...open, seal: true }, open])
      assert.equal(expectCommitted(replies[0]), version)
      expectConflict(replies[1])
      expectConflict(replies[2])
      assert.deepEqual(yield* keysIn(store), ["a"])
      assert.equal(yield* versionOf(store), version)
    })
  ),
  law("a request that writes or seals without an id is refused", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      expectRefused(yield* client.commitOne({ id: undefined, writes: [set("a", "1")] }), "InvalidInput")
      expectRefused(yield* client.commitOne({ id: undefined, seal: true }), "InvalidInput")
      for (const sequence of [-1, 0.5, NaN])
        expectRefused(
          yield* client.commitOne({ id: { client: "s", sequence }, writes: [set("a", "1")] }),
          "InvalidInput"
        )
      expectRefused(
        yield* client.commitOne({ id: { client: "", sequence: 0 }, writes: [set("a", "1")] }),
        "InvalidInput"
      )
      assert.deepEqual(yield* keysIn(store), [])
    })
  ),
  law("sequence numbers below resolvedBelow are forgotten, and refused from then on", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* versionOf(store)
      const requests = Array.from({ length: 4 }, (_, i) =>
        client.request(base, { writes: [set(`k${i}`, "1"), add("n", 1)] })
      )
      const never = client.request(base, { writes: [set("never", "1")] })
      yield* store.commit(requests)
      expectCommitted(yield* client.commitOne({ writes: [set("x", "1")], resolvedBelow: 3 }))
      for (const i of [0, 1, 2]) {
        expectTooOld((yield* store.commit([requests[i]!]))[0])
        assert.deepEqual(yield* store.outcome(requests[i]!.id!), { _tag: "Forgotten" })
      }
      expectCommitted((yield* store.commit([requests[3]!]))[0])
      expectCommitted((yield* store.commit([never]))[0])
      assert.deepEqual(yield* contents(store, "n", "never"), [4, "1"])
    })
  ),
  law("a rejected request also lets the store forget earlier ids of its client, permanently", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* versionOf(store)
      const first = client.request(base, { writes: [add("n", 1)] })
      yield* store.commit([first])
      expectConflict(
        yield* client.commitOne({ reads: [{ key: "x", version: 9 }], writes: [set("x", "1")], resolvedBelow: 1 })
      )
      expectTooOld((yield* store.commit([first]))[0])
      expectCommitted(yield* client.commitOne({ writes: [set("x", "1")], resolvedBelow: 0 }))
      expectTooOld((yield* store.commit([first]))[0])
      expectRefused(yield* client.commitOne({ writes: [set("y", "1")], resolvedBelow: 100 }), "InvalidInput")
      assert.deepEqual(yield* contents(store, "n", "y"), [1, undefined])
    })
  ),
  law("clients are independent of each other", ({ store }) =>
    Effect.gen(function* () {
      const [a, b] = [new Client(store, "one"), new Client(store, "two")]
      const base = yield* versionOf(store)
      a.sequence = b.sequence = 7
      expectCommitted((yield* store.commit([a.request(base, { writes: [add("n", 1)], resolvedBelow: 7 })]))[0])
      expectCommitted((yield* store.commit([b.request(base, { writes: [add("n", 1)] })]))[0])
      b.sequence = 3
      expectCommitted((yield* store.commit([b.request(base, { writes: [add("n", 1)] })]))[0])
      assert.deepEqual(yield* contents(store, "n"), [3])
    })
  ),
  law("the last outcomesPerClient ids of a client may arrive in any order", ({ store }) =>
    Effect.gen(function* () {
      const client = new Client(store, "one")
      const base = yield* versionOf(store)
      const requests = Array.from({ length: Math.min(40, store.capabilities.limits.outcomesPerClient) }, () =>
        client.request(base, { writes: [add("n", 1)] })
      )
      const order = requests.map((_, i) => requests[(i * 7) % requests.length]!)
      const distinct = new Set(order)
      for (const request of order) expectCommitted((yield* store.commit([request]))[0])
      assert.deepEqual(yield* contents(store, "n"), [distinct.size])
      for (const { id } of distinct) assert.equal((yield* store.outcome(id!))._tag, "Committed")
    })
  ),
  lawWithSmallLimit(
    "an id is forgotten and refused after outcomesPerClient later ones",
    "outcomesPerClient",
    ({ store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        const { outcomesPerClient } = store.capabilities.limits
        const base = yield* versionOf(store)
        const first = client.request(base, { writes: [add("n", 1)] })
        const second = client.request(base, { writes: [add("n", 1)] })
        yield* store.commit([first, second])
        client.sequence = outcomesPerClient
        expectCommitted(yield* client.commitOne({ writes: [add("n", 1)] }))
        expectTooOld((yield* store.commit([first]))[0])
        assert.deepEqual(yield* store.outcome(first.id!), { _tag: "Forgotten" })
        assert.equal((yield* store.outcome(second.id!))._tag, "Committed")
        assert.deepEqual(yield* contents(store, "n"), [3])
      })
  ),
  lawWithSmallLimit(
    "a late duplicate from a forgotten client is never applied, and new clients still work",
    "clients",
    ({ store }) =>
      Effect.gen(function* () {
        const { clients } = store.capabilities.limits
        const base = yield* versionOf(store)
        const first = new Client(store, "first")
        const request = first.request(base, { writes: [add("n", 1)] })
        const rejected = first.request(base, { reads: [{ key: "n", version: 9 }], writes: [add("n", 1)] })
        yield* store.commit([request, rejected])
        for (let i = 0; i <= clients; i++)
          expectCommitted(yield* new Client(store, `s${i}`).commitOne({ writes: [set("a", `${i}`)] }))
        for (const late of [request, rejected])
          assert.notEqual((yield* store.commit([late]))[0]!._tag === "Committed" && late === rejected, true)
        assert.deepEqual(yield* contents(store, "n"), [1])
        for (const { id } of [request, rejected])
          assert.deepEqual(yield* store.outcome(id!), { _tag: "Forgotten" }, "it must not claim to know")
        expectCommitted(yield* new Client(store, "fresh").commitOne({ writes: [add("n", 1)] }))
        assert.deepEqual(yield* contents(store, "n"), [2])
      })
  ),
  lawWithSmallLimit(
    "a forgotten client that comes back does not repeat its old requests",
    "clients",
    ({ reopen, store }) =>
      Effect.gen(function* () {
        const { batchRequests, clients } = store.capabilities.limits
        const client = new Client(store, "first")
        const old = client.request(yield* versionOf(store), { writes: [add("n", 1)] })
        const delayed = client.sequence++
        expectCommitted((yield* store.commit([old]))[0])
        for (let i = 0; i <= clients;) {
          const base = yield* versionOf(store)
          const batch = Array.from({ length: Math.min(batchRequests, clients + 1 - i) }, () =>
            new Client(store, `s${i++}`).request(base, { writes: [add("x", 1)] })
          )
          yield* store.commit(batch)
        }
        const base = yield* versionOf(store)
        const back = client.request(base, { writes: [add("n", 10)] })
        const replies = yield* store.commit([back, old])
        expectCommitted(replies[0])
        expectTooOld(replies[1])
        expectTooOld((yield* store.commit([old]))[0])
        assert.deepEqual(yield* store.outcome(old.id!), { _tag: "Forgotten" })
        const id = { client: client.name, sequence: delayed }
        expectCommitted((yield* store.commit([client.request(base, { id, writes: [add("n", 100)] })]))[0])
        const again = reopen === undefined ? store : yield* reopen
        yield* again.commit([old])
        assert.notEqual((yield* again.outcome(old.id!))._tag, "Rejected")
        assert.deepEqual(yield* contents(again, "n"), [111])
      })
  ),
  lawWithSmallLimit(
    "a new client can commit after any number of clients that changed nothing",
    "clients",
    ({ store }) =>
      Effect.gen(function* () {
        yield* new Client(store, "first").write(set("a", "1"))
        for (let i = 0; i <= 2 * store.capabilities.limits.clients; i++)
          expectCommitted(yield* new Client(store, `s${i}`).commitOne({ writes: [deleteKey("absent")] }))
        expectCommitted(yield* new Client(store, "fresh").commitOne({ writes: [set("a", "2")] }))
      })
  )
]

export const epochLaws: ReadonlyArray<Law> = [
  law(
    "a base of another epoch or ahead of the store is refused, and the reply names the oldest valid one",
    ({ store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        const version = yield* client.write(set("a", "1"))
        const epoch = Version.epochOf(version)
        const bad = [
          Version.make(epoch + 1, 0),
          Version.make(epoch + 1, Version.numberOf(version)),
          version + 1,
          ...(epoch > 0 ? [Version.make(epoch - 1, 5)] : [])
        ]
        for (const base of bad) {
          const [reply] = yield* store.commit([client.request(base, { writes: [set("b", "1")] })])
          expectTooOld(reply)
          const { versionWatermark, version: now } = reply as {
            readonly versionWatermark: number
            readonly version: number
          }
          assert.equal(now, version)
          assert.ok(
            versionWatermark <= version && Version.epochOf(versionWatermark) === epoch,
            `version watermark ${versionWatermark}`
          )
        }
        assert.deepEqual(yield* keysIn(store), ["a"])
      })
  ),
  {
    name: "raiseEpoch begins the epoch after a given version once, and keeps the cells",
    skip: (_, { store }) => (store.raiseEpoch === undefined ? "the store has no raiseEpoch" : undefined),
    run: ({ store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        const before = yield* client.write(set("a", "1"))
        const above = Version.make(Version.epochOf(before) + 5, 17)
        yield* store.raiseEpoch!(above)
        const first = yield* versionOf(store)
        assert.equal(Version.epochOf(first), Version.epochOf(above) + 1)
        yield* Effect.sleep("2 millis")
        for (const version of [above, before]) yield* store.raiseEpoch!(version)
        assert.equal(yield* versionOf(store), first)
        expectTooOld((yield* store.commit([client.request(before, { writes: [set("b", "1")] })]))[0])
        assert.equal(yield* client.write(set("c", "1")), first + 1)
        assert.deepEqual(yield* contents(store, "a", "b", "c"), ["1", undefined, "1"])
      })
  },
  {
    name: "a store that may have lost commits reopens with its cells, in a higher epoch, above all its versions",
    skip: (_, { newEpoch }) => (newEpoch === undefined ? "the suite was given no way to open a new epoch" : undefined),
    run: ({ newEpoch, store }) =>
      Effect.gen(function* () {
        const client = new Client(store, "one")
        const base = yield* versionOf(store)
        const done = client.request(base, { writes: [set("a", "1")] })
        const version = expectCommitted((yield* store.commit([done]))[0])
        const again = yield* newEpoch!
        const begin = yield* versionOf(again)
        assert.ok(Version.epochOf(begin) > Version.epochOf(version), "the epoch rose")
        assert.deepEqual(yield* contents(again, "a"), ["1"])
        const next = client.onStore(again)
        expectTooOld((yield* again.commit([next.request(version, { writes: [set("b", "1")] })]))[0])
        assert.equal(
          expectCommitted((yield* again.commit([done]))[0]),
          version,
          "a duplicate from the old epoch is recognized"
        )
        assert.deepEqual(yield* again.outcome(done.id!), { _tag: "Committed", version })
        const after = yield* next.write(set("c", "1"))
        assert.equal(after, begin + 1)
        const check = { key: "a", version }
        expectCommitted((yield* again.commit([next.request(after, { reads: [check], writes: [set("d", "1")] })]))[0])
        assert.deepEqual(yield* contents(again, "b", "c", "d"), [undefined, "1", "1"])
      })
  }
]
