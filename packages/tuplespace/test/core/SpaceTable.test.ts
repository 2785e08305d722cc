/** `SpaceTable`: the matching rules of a tuple space in memory, without fibers. */
import { assert, it } from "@effect/vitest"
import { SpaceTable, type Waiter } from "../../src/core/SpaceTable.ts"
import { any, compile, where } from "../../src/core/Template.ts"

type Pair = readonly [string, number]
const predicates = {
  isEven: (n: number) => n % 2 === 0,
  throws: (): boolean => {
    throw new Error("no idea")
  }
}
const template = (...fields: ReadonlyArray<unknown>) => compile(fields, predicates)

const waiting = (table: SpaceTable<Pair>, takes: boolean, ...fields: ReadonlyArray<unknown>) => {
  const told = { delivered: [] as Array<Pair>, failed: 0 }
  const waiter: Waiter<Pair> = table.wait({
    template: template(...fields),
    takes,
    templateText: [],
    deliver: ({ tuple }) => void told.delivered.push(tuple),
    fail: () => void told.failed++
  })
  return Object.assign(told, { waiter })
}

it("64 takers of one template: each tuple goes only to the first in the queue", () => {
  const table = new SpaceTable<Pair>()
  const takers = Array.from({ length: 64 }, () => waiting(table, true, "a", any))
  for (let n = 0; n < 64; n++) {
    assert.isFalse(table.out(["a", n]))
    assert.strictEqual(
      takers.reduce((sum, { delivered }) => sum + delivered.length, 0),
      n + 1
    )
    assert.deepStrictEqual(takers[n]!.delivered, [["a", n]])
  }
  assert.deepStrictEqual([table.size, table.waitingCount], [0, 0])
})

it("a taker whose predicate throws gets the error once, and the others are served", () => {
  const table = new SpaceTable<Pair>()
  const bad = waiting(table, true, "a", where("throws"))
  const good = waiting(table, true, "a", where("isEven"))
  assert.isTrue(table.out(["a", 1]))
  assert.isFalse(table.out(["a", 2]))
  assert.deepStrictEqual([bad.failed, bad.delivered, good.delivered], [1, [], [["a", 2]]])
})

it("a taker that has left the queue is skipped, in every index", () => {
  const table = new SpaceTable<Pair>()
  const first = waiting(table, true, "a", any)
  const second = waiting(table, true, any, 1)
  table.cancel(first.waiter)
  table.out(["a", 1])
  assert.deepStrictEqual([first.delivered, second.delivered], [[], [["a", 1]]])
})

it("a requeued tuple keeps its position, and expired tuples are not found", () => {
  const table = new SpaceTable<Pair>()
  table.out(["a", 1])
  table.out(["a", 2], 100)
  table.out(["a", 3])
  const first = table.find(template("a", any), 0)!
  table.remove(first)
  table.requeue(first)
  assert.deepStrictEqual(
    table.findAll(template("a", any), 50).map(({ tuple }) => tuple[1]),
    [1, 2, 3]
  )
  assert.strictEqual(table.expire(100), 1)
  assert.deepStrictEqual(
    table.findAll(template("a", any), 100).map(({ tuple }) => tuple[1]),
    [1, 3]
  )
  assert.strictEqual(table.size, 2)
})

it("a predicate that throws blocks no other taker, even if its removal triggers a clean-up of waiters", () => {
  const table = new SpaceTable<Pair>()
  waiting(table, true, any, where("throws"))
  // One less than the number of cancelled waiters that triggers a clean-up.
  const left = Array.from({ length: 1023 }, () => waiting(table, true, any, any))
  const good = waiting(table, true, any, any)
  for (const { waiter } of left) table.cancel(waiter)
  assert.isFalse(table.out(["a", 1]))
  assert.deepStrictEqual(good.delivered, [["a", 1]])
})
