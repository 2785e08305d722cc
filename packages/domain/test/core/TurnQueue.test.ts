/** `TurnQueue` grants turns on keys in the order of arrival, and says which writes a turn blocks. */
import { expect, it } from "vitest"
import type { CommitRequest, Write } from "../../src/core/commits/Commit.ts"
import { TurnQueue, turnUseOf } from "../../src/core/commits/Turns.ts"
import { Value } from "../../src/core/values/Value.ts"
import { chooseSeed, Prng } from "../../testing/Prng.ts"

/**
 * Runs a script. In the step "A:xy", client A asks for the keys x and y. In "A", it leaves. For each step, `begun` has
 * the clients that are granted a turn, or "-".
 */
const play = (steps: string) => {
  const queue = new TurnQueue<string>()
  const begun = steps.split(" ").map((step) => {
    const [client, keys] = step.split(":") as [string, string?]
    if (keys === undefined) return queue.leave(client).toSorted().join("") || "-"
    return queue.join(client, keys.split(""), client) ? client : "-"
  })
  return { queue, begun: begun.join(" ") }
}

it.for([
  ["clients of different keys don't wait", "A:x B:y", "A B"],
  ["clients of one key go in the order of their arrival", "A:x B:x C:x A B", "A - - B C"],
  ["a client waits for all its keys", "A:x B:y C:xy A B", "A B - - C"],
  ["no client overtakes one that waits for several keys", "A:x B:xy C:y A B", "A - - B C"],
  ["a client overtakes those that wait for other keys", "A:x B:x C:y", "A - C"],
  ["a client that gives up lets the next one begin", "A:x B:xy C:y B", "A - - C"],
  ["a client that gives up ends no turn", "A:x B:x C:x B A", "A - - - C"],
  ["the end of one turn can begin several", "A:xy B:x C:y A", "A - - BC"],
  ["keys in opposite orders cause no deadlock", "A:xy B:yx C:xy A B", "A - - B C"],
  ["a client that rejoins goes to the end of the queue", "A:x B:x C:x A A:x B C", "A - - B - C A"],
  ["a client that names a key twice does not wait for itself", "A:xx B:xx A", "A - B"],
  ["a client without a ticket changes nothing", "A:x B:x C", "A - -"]
] as const)("%s", ([, steps, begun]) => expect(play(steps).begun).toBe(begun))

it("a client has a ticket until it leaves", () => {
  const { queue } = play("A:x B:x C:x A")
  expect([queue.size, ...["A", "B", "C"].map((client) => queue.waiterOf(client))]).toEqual([2, undefined, "B", "C"])
})

const seed = chooseSeed()

it(`a client has a turn exactly if it is first for all its keys (replay: WEFT_SEED=${seed})`, () => {
  const [queue, random] = [new TurnQueue<string>(), new Prng(seed)]
  const wanted = new Map<string, ReadonlyArray<string>>()
  const holders = new Set<string>()
  for (let step = 0; step < 3000; step++) {
    const client = `${random.below(12)}`
    if (wanted.delete(client)) {
      holders.delete(client)
      for (const next of queue.leave(client)) holders.add(next)
    } else {
      const keys = Array.from({ length: 1 + random.below(3) }, () => `${random.below(6)}`)
      wanted.set(client, keys)
      if (queue.join(client, keys, client)) holders.add(client)
    }
    const firstFor = (key: string) => [...wanted].find(([, keys]) => keys.includes(key))![0]
    const first = [...wanted].filter(([name, keys]) => keys.every((key) => firstFor(key) === name))
    expect(holders).toEqual(new Set(first.map(([name]) => name)))
  }
})

it("join and leave don't scan the keys of another waiting client", () => {
  const { queue } = play("A:x")
  const keys = Proxy.revocable(["x", "y"], {})
  queue.join("B", keys.proxy, "B")
  keys.revoke()
  expect([queue.join("C", ["y"], "C"), queue.leave("C"), queue.leave("A")]).toEqual([false, [], ["B"]])
})

const value = new Value(new Uint8Array(3))
const set = (key: string): Write => ({ _tag: "Set", key, value })
const append: Write = { _tag: "Append", prefix: "x", index: 0, suffix: "", value }

/** By default, client B sets x, and obeys turns. */
const request = (changes: Partial<CommitRequest>): CommitRequest => ({
  id: { client: "B", sequence: 1 },
  resolvedBelow: 0,
  base: 0,
  atMillis: 0,
  reads: [],
  ranges: [],
  writes: [set("x")],
  turn: "obeys",
  ...changes
})

it.for<[string, string, Partial<CommitRequest>, string | undefined]>([
  ["a turn blocks a set", "A:x", {}, "x"],
  ["a turn blocks a delete", "A:x", { writes: [{ _tag: "Delete", key: "x" }] }, "x"],
  ["a turn blocks an addition", "A:x", { writes: [{ _tag: "Add", key: "x", delta: 1 }] }, "x"],
  ["a turn blocks a request that ends another turn", "A:x B:y", { turn: "ends" }, "x"],
  ["the first blocked key is reported", "A:xy", { writes: [append, set("z"), set("y"), set("x")] }, "y"],
  ["a turn blocks no append", "A:x", { writes: [append] }, undefined],
  ["a turn does not block its holder", "B:x A:x", {}, undefined],
  ["a turn blocks no request that ignores turns", "A:x", { turn: undefined }, undefined],
  ["a turn blocks no request without an id", "A:x", { id: undefined }, undefined],
  ["a key that is only waited for is free", "A:y C:xy", {}, undefined],
  ["all keys are free after a turn", "A:yx A", {}, undefined],
  ["a key stays blocked when a waiter leaves", "A:x C:x C", {}, "x"],
  ["the next turn blocks the previous holder", "B:x A:x B", {}, "x"]
])("%s", ([, steps, changes, taken]) => expect(play(steps).queue.takenKeyOf(request(changes))).toBe(taken))

it.for<[ReadonlyArray<CommitRequest["turn"]>, ReturnType<typeof turnUseOf>]>([
  [[undefined], undefined],
  [["obeys", undefined], { client: "B", endedTurns: [] }],
  [["obeys", "ends"], { client: "B", endedTurns: [0] }],
  [["ends", "obeys"], { client: "B", endedTurns: [0] }]
])("for a batch whose requests have the turn flags %j, the client and ended turns are %j", ([turns, use]) =>
  expect(turnUseOf(turns.map((turn) => request({ turn })))).toEqual(use)
)
