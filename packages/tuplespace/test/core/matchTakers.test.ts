/**
 * `matchTakers` pairs waiting takes (tickets) with tuples by Linda's rule: in order of arrival, each ticket gets its
 * oldest matching tuple.
 */
import { assert, describe, it } from "@effect/vitest"
import * as matchTakers from "../../src/core/matchTakers.ts"
import { Prng } from "@weft/domain/testing/Prng"

interface Ticket {
  readonly stamp: string
  /** Kinds that it takes. */
  readonly takes: string
}
interface Tuple {
  readonly stamp: string
  readonly kind: string
}

const spaceReaderOf = (
  tickets: ReadonlyArray<Ticket>,
  tuples: ReadonlyArray<Tuple>
): matchTakers.SpaceReader<Ticket, Tuple> => ({
  matches: ({ takes }) => tuples.filter(({ kind }) => takes.includes(kind)),
  first: ({ kind }, except) => tickets.find(({ stamp, takes }) => takes.includes(kind) && !except.has(stamp))
})

/** `"1ab"`: the ticket with stamp 1 takes kinds a and b; `"2a"`: the tuple with stamp 2 is of kind a. */
const ticket = (text: string): Ticket => ({ stamp: text[0]!, takes: text.slice(1) })
const tuple = (text: string): Tuple => ({ stamp: text[0]!, kind: text[1]! })
const words = (text: string): ReadonlyArray<string> => (text === "" ? [] : text.split(" "))
const shown = (pairs: ReadonlyArray<matchTakers.Pair<Ticket, Tuple>>): string =>
  pairs.map(({ ticket, tuple }) => `${ticket.stamp}<${tuple.stamp}`).join(" ")

/** The reference: each ticket in order gets its oldest match. */
const sequential = (tickets: ReadonlyArray<Ticket>, tuples: ReadonlyArray<Tuple>): ReadonlySet<string> => {
  const left = [...tuples]
  const pairs = new Set<string>()
  for (const { stamp, takes } of tickets) {
    const at = left.findIndex(({ kind }) => takes.includes(kind))
    if (at !== -1) pairs.add(`${stamp}<${left.splice(at, 1)[0]!.stamp}`)
  }
  return pairs
}

describe("a plan", () => {
  const rows = [
    { name: "without tickets, a plan is empty", tickets: "", tuples: "1a", asked: "", want: "" },
    { name: "a lone ticket gets the tuple", tickets: "1a", tuples: "2a", asked: "1a", want: "1<2" },
    { name: "the first ticket gets the only tuple", tickets: "1a 2a", tuples: "3a", asked: "2a", want: "1<3" },
    {
      name: "an earlier ticket is served first, with its oldest match",
      tickets: "1ab 2b",
      tuples: "3a 4b",
      asked: "2b",
      want: "1<3 2<4"
    },
    { name: "a ticket gets its oldest match", tickets: "1a", tuples: "2a 3a", asked: "1a", want: "1<2" },
    { name: "a ticket gets no tuple of another kind", tickets: "1b", tuples: "2a", asked: "1b", want: "" }
  ]
  for (const { asked, name, tickets, tuples, want } of rows) {
    it(name, () => {
      const scene = spaceReaderOf(words(tickets).map(ticket), words(tuples).map(tuple))
      assert.strictEqual(shown(matchTakers.plan(scene, words(asked).map(ticket))), want)
    })
  }

  it("a ticket without a match does not delay the next one", () => {
    const scene = spaceReaderOf(["1a", "2a"].map(ticket), [tuple("3a")])
    const blind = { ...scene, matches: (asked: Ticket) => (asked.stamp === "1" ? [] : scene.matches(asked)) }
    assert.strictEqual(shown(matchTakers.plan(blind, [ticket("2a")])), "2<3")
  })

  it("follows Linda's rule in 2,000 random examples", () => {
    const random = new Prng(11)
    const kinds = ["a", "b", "c", "ab", "bc", "abc"]
    for (let n = 0; n < 2_000; n++) {
      const tickets = Array.from({ length: random.below(6) }, (_, i) => ({
        stamp: `${i}`,
        takes: kinds[random.below(6)]!
      }))
      const tuples = Array.from({ length: random.below(6) }, (_, i) => ({
        stamp: `x${i}`,
        kind: kinds[random.below(3)]!
      }))
      const all = sequential(tickets, tuples)
      const whole = matchTakers.plan(spaceReaderOf(tickets, tuples), tickets)
      assert.deepStrictEqual(new Set(shown(whole).split(" ").filter(Boolean)), all)
      // A plan for a subset of the tickets has only pairs that Linda's rule gives.
      const some = tickets.filter(() => random.chance(0.5))
      for (const pair of words(shown(matchTakers.plan(spaceReaderOf(tickets, tuples), some)))) {
        assert.isTrue(all.has(pair), `scene ${n}: ${pair}`)
      }
    }
  })
})

describe("immediate takes and reads", () => {
  it("an immediate take gets the oldest tuple that no ticket waits for", () => {
    assert.strictEqual(
      matchTakers.oldestUnawaited([1, 2, 3], (n) => n < 2),
      2
    )
    assert.isUndefined(matchTakers.oldestUnawaited([1, 2], () => true))
  })

  it("isNewFor holds only for tuples that arrived after the reader's search", () => {
    assert.deepStrictEqual(
      [4, 5, 6].map((version) => matchTakers.isNewFor(version, 5)),
      [false, false, true]
    )
  })
})
