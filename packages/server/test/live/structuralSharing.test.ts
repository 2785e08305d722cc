/** Structural sharing in live query results: unchanged parts stay the same objects, and no change is missed. */
import { DateTime, Option, Redacted, Schema } from "effect"
import { expect, it } from "vitest"
import * as Prng from "@weft/domain/testing/Prng"
import { withUnchangedParts } from "../../src/client/live/structuralSharing.ts"

class Task extends Schema.Class<Task>("Task")({
  id: Schema.Int,
  due: Schema.Option(Schema.DateTimeUtc),
  at: Schema.Date
}) {}

const seed = Prng.chooseSeed()

it(`rows keep their identity wherever they move in their list (WEFT_SEED=${seed})`, () => {
  const random = Prng.make(seed)
  const taskOf = (id: number) => new Task({ id, due: Option.some(DateTime.makeUnsafe(id)), at: new Date(id) })
  const boardOf = (ids: ReadonlyArray<number>) => ({ owner: { name: "ada" }, columns: [{ tasks: ids.map(taskOf) }] })
  let earlier = boardOf([])
  for (let step = 0; step < 100; step++) {
    const ids = [...new Set(Array.from({ length: random.below(20) }, () => random.below(20)))]
    const board = withUnchangedParts(earlier, boardOf(ids))
    expect(board).toStrictEqual(boardOf(ids))
    expect(board.owner).toBe(earlier.owner)
    for (const task of earlier.columns[0]!.tasks)
      expect(board.columns[0]!.tasks.includes(task)).toBe(ids.includes(task.id))
    earlier = board
  }
})

class Money {
  readonly #cents: number
  constructor(cents: number) {
    this.#cents = cents
  }
  get cents(): number {
    return this.#cents
  }
}

const cycleOf = (first: number) => {
  const children: Array<unknown> = [first]
  children.push({ children }, { children })
  return children
}

it.each<[string, unknown, unknown]>([
  ["a private field", new Money(1), new Money(2)],
  ["an order", new Set([1, 2]), new Set([2, 1])],
  ["the name of a field", { a: 1 }, { b: 1 }],
  ["a millisecond", new Date(1), new Date(2)],
  ["a secret", Redacted.make("a"), Redacted.make("b")],
  ["a URL", new URL("http://a"), new URL("http://b")],
  ["a time zone", DateTime.makeZonedUnsafe(0, { timeZone: 0 }), DateTime.makeZonedUnsafe(0, { timeZone: 3_600_000 })],
  ["a cycle", cycleOf(1), cycleOf(2)]
])("a row is not reused if it may differ in %s", (_, earlier, row) => {
  expect(withUnchangedParts([earlier], [row])[0]).toBe(row)
})
