/** Matching of takers and tuples, by tables and by random examples that are compared with Linda's rule. */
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

const sceneOf = (
  tickets: ReadonlyArray<Ticket>,
  tuples: ReadonlyArray<Tuple>
): matchTakers.SpaceReader<Ticket, Tuple> => ({
  fits: ({ takes }) => tuples.filter(({ kind }) => takes.includes(kind)),
  first: ({ kind }, except) => tickets.find(({ stamp, takes }) => takes.includes(kind) && !except.has(stamp))
})

/** `"1ab"`: the ticket with stamp 1 takes kinds a and b; `"2a"`: the tuple with stamp 2 is of kind a. */
const ticket = (text: string): Ticket => ({ stamp: text[0]!, takes: text.slice(1) })
const tuple = (text: string): Tuple => ({ stamp: text[0]!, kind: text[1]! })
const words = (text: string): ReadonlyArray<string> => (text === "" ? [] : text.split(" "))
const shown = ({ pairs }: matchTakers.Plan<Ticket, Tuple>): string =>
  pairs.map(({ ticket, tuple }) => `${ticket.stamp}<${tuple.stamp}`).join(" ")

/** The sequential rule: in line, each its oldest fit. */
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
    { name: "nobody waits", tickets: "", tuples: "1a", freshTickets: "", freshTuples: "1a", want: "" },
    { name: "one waits", tickets: "1a", tuples: "2a", freshTickets: "", freshTuples: "2a", want: "1<2" },
    { name: "the first in line", tickets: "1a 2a", tuples: "3a", freshTickets: "", freshTuples: "3a", want: "1<3" },
    {
      name: "a fresh ticket lets an earlier one go first, which takes its own oldest",
      tickets: "1ab 2b",
      tuples: "3a 4b",
      freshTickets: "2b",
      freshTuples: "",
      want: "1<3 2<4"
    },
    {
      name: "each its oldest fit, whatever tuple is fresh",
      tickets: "1a",
      tuples: "2a 3a",
      freshTickets: "",
      freshTuples: "3a",
      want: "1<2"
    },
    {
      name: "not a tuple of another kind",
      tickets: "1b",
      tuples: "2a",
      freshTickets: "1b",
      freshTuples: "2a",
      want: ""
    }
  ]
  for (const { freshTickets, freshTuples, name, tickets, tuples, want } of rows) {
    it(name, () => {
      const scene = sceneOf(words(tickets).map(ticket), words(tuples).map(tuple))
      const fresh = { tickets: words(freshTickets).map(ticket), tuples: words(freshTuples).map(tuple) }
      assert.strictEqual(shown(matchTakers.plan(scene, fresh, 64)), want)
    })
  }

  it("a ticket without a match does not delay the next one", () => {
    const tickets = ["1a", "2a"].map(ticket)
    const scene = sceneOf(tickets, [tuple("3a")])
    const blind = { ...scene, fits: (asked: Ticket) => (asked.stamp === "1" ? [] : scene.fits(asked)) }
    assert.strictEqual(shown(matchTakers.plan(blind, { tickets: [], tuples: [tuple("3a")] }, 64)), "2<3")
  })

  it("an incomplete plan says so, and the next one finds the rest", () => {
    const tickets = ["1a", "2a", "3a"].map(ticket)
    const tuples = ["4a", "5a", "6a"].map(tuple)
    const first = matchTakers.plan(sceneOf(tickets, tuples), { tickets: [], tuples }, 2)
    assert.deepStrictEqual([shown(first), first.isIncomplete], ["1<4 2<5", true])
    const second = matchTakers.plan(sceneOf(tickets.slice(2), tuples.slice(2)), { tickets: [], tuples }, 2)
    assert.deepStrictEqual([shown(second), second.isIncomplete], ["3<6", false])
  })

  it("of 2,000 random examples equals Linda's rule", () => {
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
      const whole = matchTakers.plan(sceneOf(tickets, tuples), { tickets: [], tuples }, 64)
      assert.deepStrictEqual(new Set(shown(whole).split(" ").filter(Boolean)), all)
      // Of a part of what is fresh: pairs of the rule, nothing else.
      const some = {
        tickets: tickets.filter(() => random.chance(0.5)),
        tuples: tuples.filter(() => random.chance(0.5))
      }
      for (const pair of words(shown(matchTakers.plan(sceneOf(tickets, tuples), some, 64)))) {
        assert.isTrue(all.has(pair), `scene ${n}: ${pair}`)
      }
    }
  })
})

describe("hand-overs, immediate takes, reads", () => {
  it("a pair is valid while its cleanup action, ticket and tuple exist", () => {
    for (const cleanup of ["ticket", "restore", undefined] as const) {
      for (const isTicketThere of [true, false]) {
        for (const isTupleThere of [true, false]) {
          const want = cleanup === "ticket" && isTicketThere && isTupleThere
          assert.strictEqual(matchTakers.canHandOver({ cleanup, isTicketThere, isTupleThere }), want)
        }
      }
    }
  })

  it("an immediate take gets the oldest tuple that nobody waits for", () => {
    assert.strictEqual(
      matchTakers.oldestUnawaited([1, 2, 3], (n) => n < 2),
      2
    )
    assert.isUndefined(matchTakers.oldestUnawaited([1, 2], () => true))
  })

  it("a reader sees tuples that arrived after its look", () => {
    assert.deepStrictEqual(
      [4, 5, 6].map((version) => matchTakers.isNewFor(version, 5)),
      [false, false, true]
    )
  })
})
