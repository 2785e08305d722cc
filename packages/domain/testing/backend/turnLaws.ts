/** Tests that every store must pass if it has turns on keys (`Capabilities.hasKeyTurns`). */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import type { StoreError } from "../../src/backend/StoreError.ts"
import type { Reply } from "../../src/core/commits/Commit.ts"
import { maxClientTurns, turnLeaseMillis } from "../../src/core/commits/Turns.ts"
import type { Key } from "../../src/core/keys/Key.ts"
import {
  add,
  assert,
  Client,
  contents,
  deleteKey,
  expectCommitted,
  type Law,
  set,
  type Store,
  versionOf
} from "./Law.ts"
import { contentOf } from "./values.ts"

const skip: Law["skip"] = ({ hasKeyTurns }) => (hasKeyTurns === true ? undefined : "the store has no turns on keys")

/** Waits for a turn, and returns what its keys contain then. It asks again if a slow machine has used up the wait. */
const take = (client: Client, ...keys: ReadonlyArray<Key>) =>
  client.store.read({ keys, ranges: [], turn: { client: client.name, keys } }).pipe(
    Effect.repeat({ until: ({ hasTurn }) => hasTurn === true, times: 20 }),
    Effect.map(({ cells, hasTurn }) => {
      assert.ok(hasTurn, "the turn has never come")
      return cells.map((cell) => cell && contentOf(cell.value))
    })
  )

const giveUp = ({ name, store }: Client) => store.read({ keys: [], ranges: [], turn: { client: name, keys: [] } })

const takenKeyOf = (reply: Reply) => (reply._tag === "Conflict" ? reply.takenKey : reply._tag)

/**
 * A turn ends by itself, and a busy machine may stall a test for that long. So this repeats a scenario with new clients and
 * keys, until it has ended within the time of one lease. A store that only ever ends turns by their lease fails that.
 */
const withinLease = <A>(
  store: Store,
  scenario: (clients: readonly [Client, Client], key: (name: string) => Key) => Effect.Effect<A, StoreError>
) =>
  Effect.gen(function* () {
    for (let round = 0; round < 60; round++) {
      const startMillis = performance.now()
      const clients = [new Client(store, `ada ${round}`), new Client(store, `bob ${round}`)] as const
      const result = yield* scenario(clients, (name) => `${name}${round}`)
      if (performance.now() - startMillis < turnLeaseMillis * 0.9) return result
    }
    return assert.fail("the scenario has always taken as long as the lease of a turn")
  })

export const turnLaws: ReadonlyArray<Law> = [
  {
    name: "a request that obeys turns can't set, delete or add to a key on which another client has the turn",
    skip,
    run: ({ store }) =>
      Effect.gen(function* () {
        const found = yield* withinLease(store, ([ada, bob], key) =>
          Effect.gen(function* () {
            const [hot, other] = [key("hot"), key("other")]
            const version = yield* bob.write(set(hot, "0"))
            yield* take(ada, hot, key("count"))
            const alone = yield* bob.commit({ writes: [set(hot, "bob")], turn: "obeys" })
            const together = yield* bob.commit(
              { writes: [set(other, "lost"), deleteKey(hot)], turn: "obeys" },
              { reads: [{ key: other, version: 0, after: 0 }], writes: [set(other, "chained")], turn: "obeys" },
              { reads: [{ key: hot, version }], writes: [add(key("sum"), 1)], turn: "obeys" },
              { writes: [add(key("count"), 1)], turn: "obeys" }
            )
            const own = yield* ada.commit({ writes: [set(hot, "ada")], turn: "obeys" })
            const replies = [...alone, ...together, ...own].map(takenKeyOf)
            return { hot, count: key("count"), replies, stored: yield* contents(store, hot, other) }
          })
        )
        assert.deepEqual(found.replies, [found.hot, found.hot, undefined, "Committed", found.count, "Committed"])
        assert.deepEqual(found.stored, ["ada", undefined])
      })
  },
  {
    name: "a request that does not obey turns commits during one, and the holder's reads are still validated",
    skip,
    run: ({ store }) =>
      Effect.gen(function* () {
        const [ada, bob] = [new Client(store, "ada"), new Client(store, "bob")]
        yield* take(ada, "hot")
        yield* bob.write(set("hot", "bob"))
        const reply = yield* ada.commitOne({
          reads: [{ key: "hot", version: 0 }],
          writes: [set("hot", "ada")],
          turn: "ends"
        })
        assert.equal(reply._tag, "Conflict")
        assert.deepEqual(yield* contents(store, "hot"), ["bob"])
      })
  },
  {
    name: "a request that has taken effect keeps its outcome if it is sent again during a turn",
    skip,
    run: ({ store }) =>
      Effect.gen(function* () {
        const [ada, bob] = [new Client(store, "ada"), new Client(store, "bob")]
        const request = bob.request(yield* versionOf(store), { writes: [set("hot", "bob")], turn: "obeys" })
        const [first] = yield* store.commit([request])
        yield* take(ada, "hot")
        assert.equal(expectCommitted((yield* store.commit([request]))[0]!), expectCommitted(first!))
      })
  },
  {
    name: "a batch passes its turn on to a client that waits, which then reads what the batch has written",
    skip,
    run: ({ store }) =>
      Effect.gen(function* () {
        const seen = yield* withinLease(store, ([ada, bob], key) =>
          Effect.gen(function* () {
            yield* take(ada, key("hot"), key("warm"))
            const waiting = yield* Effect.forkChild(take(bob, key("cold"), key("hot")))
            yield* ada.commitOne({ writes: [set(key("hot"), "first")], turn: "obeys" })
            yield* ada.commitOne({ writes: [set(key("hot"), "last")], turn: "ends" })
            return yield* Fiber.join(waiting)
          })
        )
        assert.deepEqual(seen, [undefined, "last"])
      })
  },
  {
    name: "a turn ends when its client asks for another one, or for none, and does not delay turns on other keys",
    skip,
    run: ({ store }) =>
      withinLease(store, ([ada, bob], key) =>
        Effect.all([take(ada, key("a")), take(bob, key("b")), giveUp(bob), take(ada, key("b")), take(bob, key("a"))], {
          discard: true
        })
      )
  },
  {
    name: "a client can hold several numbered turns, and a batch or a read ends only those that it names",
    skip,
    run: ({ store }) =>
      Effect.gen(function* () {
        const turnNumbers = [0, 1, 2, maxClientTurns - 1]
        const isTaken = yield* withinLease(store, ([ada, bob], key) =>
          Effect.gen(function* () {
            const ask = (turnNumber: number, ...keys: ReadonlyArray<Key>) =>
              store.read({ keys: [], ranges: [], turn: { client: ada.name, turnNumber, keys } })
            const write = (turnNumber: number) => ({ writes: [set(key(`${turnNumber}`), "1")], turnNumber })
            for (const turnNumber of turnNumbers) yield* ask(turnNumber, key(`${turnNumber}`))
            yield* ada.commit({ ...write(1), turn: "ends" }, { ...write(maxClientTurns - 1), turn: "ends" })
            yield* ask(2)
            const replies = yield* bob.commit(
              ...turnNumbers.map((turnNumber) => ({ ...write(turnNumber), turn: "obeys" as const }))
            )
            return replies.map(({ _tag }) => _tag === "Conflict")
          })
        )
        assert.deepEqual(isTaken, [true, false, false, false])
      })
  },
  {
    name: "a turn that its client never ends lasts for its lease",
    skip,
    run: ({ store }) =>
      Effect.gen(function* () {
        const startMillis = performance.now()
        yield* take(new Client(store, "ada"), "hot")
        const bob = new Client(store, "bob")
        yield* take(bob, "hot")
        assert.ok(performance.now() - startMillis > turnLeaseMillis / 2, "two clients have had the turn at once")
        expectCommitted(yield* bob.commitOne({ writes: [set("hot", "bob")], turn: "ends" }))
      })
  },
  {
    name: "clients that name the same keys in any order all get their turns",
    skip,
    run: ({ store }) =>
      Effect.forEach(
        ["ab", "bc", "ca"],
        ([first, second]) => {
          const client = new Client(store, first!)
          const write = client.commitOne({ writes: [set(first!, "1")], turn: "ends" })
          return Effect.repeat(Effect.andThen(take(client, first!, second!), write), { times: 9 })
        },
        { concurrency: "unbounded", discard: true }
      )
  }
]
