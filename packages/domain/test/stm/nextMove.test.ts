/**
 * The pure rules of contention, as tables of cases: the strategy that `nextMove` picks for the next attempt, the
 * backoff, how waiters are grouped into turns, and how long a key stays hot. A row of the first table has a label, the
 * current strategy, the `Facts` that differ from the defaults, and the expected move (see `contention/nextMove.ts`). In
 * the table for `groupsOf`, a letter is a key and a word is a waiter. A row has the waiters, the busy keys, the number
 * of available turns, and the expected groups.
 */
import { expect, it } from "vitest"
import { rangeOf } from "../../src/core/commits/Reads.ts"
import { maxTurnKeys } from "../../src/core/commits/Turns.ts"
import { groupsOf, HotRanges } from "../../src/stm/contention/HotRanges.ts"
import { backoffMillis, type Facts, type Move, nextMove, type Strategy } from "../../src/stm/contention/nextMove.ts"

const defaultFacts: Facts = {
  limit: "sharedPriority",
  local: 0,
  foreign: 0,
  missedTurns: 0,
  conflictKeys: 1,
  exceedsTurn: false,
  isUrgent: false,
  isStaleRead: false,
  isHot: false,
  needsTrialRun: false,
  canWinInTurn: false,
  isSlow: false
}
const [isHot, isUrgent] = [true, true]

it.for<[string, Strategy, Partial<Facts>, Move]>([
  ["a first conflict", "new", { local: 1 }, "queued"],
  ["too many keys for queues", "new", { local: 1, conflictKeys: 65 }, "optimistic"],
  ["two local conflicts", "queued", { local: 2 }, "queued"],
  ["three local conflicts", "queued", { local: 3 }, "localPriority"],
  ["two local conflicts on many keys", "optimistic", { local: 2, conflictKeys: 65 }, "localPriority"],
  ["three local conflicts with a slow body", "queued", { local: 3, isSlow: true }, "sharedPriority"],
  ["11 foreign conflicts, always on new keys", "queued", { foreign: 11 }, "queued"],
  ["12 foreign conflicts", "queued", { foreign: 12 }, "sharedPriority"],
  ["one foreign conflict if urgent", "new", { foreign: 1, isUrgent }, "queued"],
  ["two foreign conflicts if urgent", "queued", { foreign: 2, isUrgent }, "sharedPriority"],
  ["a stale read", "queued", { isStaleRead: true, local: 3 }, "queued"],
  ["a stale read with priority", "localPriority", { isStaleRead: true }, "stay"],
  ["hot data", "new", { isHot }, "turn"],
  ["hot data after any number of conflicts", "turn", { isHot, isUrgent, local: 99, foreign: 99 }, "turn"],
  ["hot data and a body that only seems slow", "queued", { isHot, isSlow: true, local: 3 }, "turn"],
  ["hot data with local priority", "localPriority", { isHot }, "turn"],
  ["hot data with shared priority", "sharedPriority", { isHot }, "sharedPriority"],
  ["hot data and unknown reads", "new", { isHot, needsTrialRun: true }, "optimistic"],
  ["a conflict early in a turn", "turn", { isHot, canWinInTurn: true, local: 9 }, "stay"],
  ["two missed turns", "turn", { isHot, missedTurns: 2 }, "turn"],
  ["three missed turns", "turn", { isHot, missedTurns: 3 }, "sharedPriority"],
  ["one missed turn if urgent", "turn", { isHot, missedTurns: 1, isUrgent }, "sharedPriority"],
  ["a body too long for a turn", "turn", { isHot, exceedsTurn: true }, "sharedPriority"],
  [
    "a body that outlasts a turn, without `escalate`",
    "turn",
    { isHot, exceedsTurn: true, limit: "localPriority" },
    "queued"
  ],
  ["a body that outlasts a turn, with SQL", "turn", { isHot, exceedsTurn: true, limit: "turn" }, "optimistic"],
  ["many missed turns with SQL", "turn", { isHot, missedTurns: 99, limit: "turn" }, "turn"],
  ["any conflicts of a yielding caller", "new", { isHot, local: 99, foreign: 99, limit: "optimistic" }, "optimistic"]
])("the move after %s", ([, strategy, facts, move]) =>
  expect(nextMove(strategy, { ...defaultFacts, ...facts })).toBe(move)
)

it("the backoff doubles up to a limit, and begins later on a remote store", () => {
  expect([1, 2, 3, 4, 5, 99].map((conflicts) => backoffMillis(conflicts, false))).toEqual([1, 2, 4, 8, 16, 32])
  expect([1, 2, 3, 4, 5, 99].map((conflicts) => backoffMillis(conflicts, true))).toEqual([0, 0, 0, 1, 2, 32])
})

it.for([
  ["waiters for different keys get separate turns", "a b a", "", 9, "a b"],
  ["a waiter for two keys merges their groups into one turn", "a b c ab", "", 9, "c ab"],
  ["a busy key delays only its waiters", "a b", "a", 9, "b"],
  ["no waiter overtakes an older one", "ab b c", "a", 9, "c"],
  ["an older waiter does not wait for a later one", "b ab", "a", 9, "b"],
  ["the last available turn takes all remaining waiters", "a b c d", "", 2, "a bcd"],
  ["no group is formed if no turn is available", "a", "", 0, ""]
] as const)("%s", ([, waiters, busy, max, groups]) => {
  const wanted = waiters.split(" ").map((ranges) => ranges.split(""))
  expect(
    groupsOf(wanted, busy, max)
      .map((group) => [...group].join(""))
      .join(" ")
  ).toBe(groups)
})

it("a turn has at most maxTurnKeys keys", () => {
  const wanted = Array.from({ length: 100 }, (_, i) => [-1, i])
  expect(groupsOf(wanted, [], 9).map(({ size }) => size)).toEqual([maxTurnKeys])
})

/** Each character is a turn of 10 ms. "+" means that another process changed the key before that turn. */
it.for([
  ["a hot key stays hot for 50 ms without turns", "", 0, 50, true],
  ["a hot key cools without turns", "", 0, 200, false],
  ["a key stays hot while it has waiters", "", 1, 60_000, true],
  ["turns after foreign changes keep a key hot", "++++", 0, 500, true],
  ["occasional foreign changes keep a key hot", "+--+--+--+--", 0, 500, true],
  ["a series of turns without foreign changes cools a key", "++++------", 0, 10, false],
  ["a key eventually cools even after many turns with foreign changes", "+".repeat(999), 0, 6_000, false]
] as const)("%s", ([, turns, users, laterMillis, isStillHot]) => {
  const hotRanges = new HotRanges()
  const range = Object.assign(hotRanges.heat(rangeOf("a"), 0), { users })
  turns.split("").forEach((sign, i) => range.noteTurn(sign === "+", 10 * i, 10 * i + 10))
  expect(hotRanges.among({ keys: ["a", "b"], ranges: [] }, 10 * turns.length + laterMillis)).toEqual(
    isStillHot ? [range] : []
  )
})
