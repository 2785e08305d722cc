/** The pure rules of contention, as tables of cases. */
import { expect, it } from "vitest"
import { rangeOf } from "../../src/core/commits/Reads.ts"
import { maxTurnKeys } from "../../src/core/commits/Turns.ts"
import { groupsOf, HotRanges } from "../../src/stm/contention/HotRanges.ts"
import { backoffMillis, type Facts, type Move, nextMove, type Strategy } from "../../src/stm/contention/nextMove.ts"

const plain: Facts = {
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
  ["two conflicts in the process", "queued", { local: 2 }, "queued"],
  ["three of them", "queued", { local: 3 }, "localPriority"],
  ["two of them on many keys", "optimistic", { local: 2, conflictKeys: 65 }, "localPriority"],
  ["three of them with a slow body", "queued", { local: 3, isSlow: true }, "sharedPriority"],
  ["11 conflicts on ever new keys", "queued", { foreign: 11 }, "queued"],
  ["12 of them", "queued", { foreign: 12 }, "sharedPriority"],
  ["one of them if it is urgent", "new", { foreign: 1, isUrgent }, "queued"],
  ["two of them if it is urgent", "queued", { foreign: 2, isUrgent }, "sharedPriority"],
  ["a wrong guess", "queued", { isStaleRead: true, local: 3 }, "queued"],
  ["a wrong guess with priority", "localPriority", { isStaleRead: true }, "stay"],
  ["hot data", "new", { isHot }, "turn"],
  ["hot data after any number of conflicts", "turn", { isHot, isUrgent, local: 99, foreign: 99 }, "turn"],
  ["hot data and a body that only seems slow", "queued", { isHot, isSlow: true, local: 3 }, "turn"],
  ["hot data with local priority", "localPriority", { isHot }, "turn"],
  ["hot data with shared priority", "sharedPriority", { isHot }, "sharedPriority"],
  ["hot data and unknown reads", "new", { isHot, needsTrialRun: true }, "optimistic"],
  ["a loss early in a turn", "turn", { isHot, canWinInTurn: true, local: 9 }, "stay"],
  ["two lost turns", "turn", { isHot, missedTurns: 2 }, "turn"],
  ["three lost turns", "turn", { isHot, missedTurns: 3 }, "sharedPriority"],
  ["one lost turn if it is urgent", "turn", { isHot, missedTurns: 1, isUrgent }, "sharedPriority"],
  ["a body that fits into no turn", "turn", { isHot, exceedsTurn: true }, "sharedPriority"],
  ["that body without `escalate`", "turn", { isHot, exceedsTurn: true, limit: "localPriority" }, "queued"],
  ["that body with SQL", "turn", { isHot, exceedsTurn: true, limit: "turn" }, "optimistic"],
  ["many lost turns with SQL", "turn", { isHot, missedTurns: 99, limit: "turn" }, "turn"],
  ["a user who gives way", "new", { isHot, local: 99, foreign: 99, limit: "optimistic" }, "optimistic"]
])("the move after %s", ([, strategy, facts, move]) => expect(nextMove(strategy, { ...plain, ...facts })).toBe(move))

it("the backoff doubles up to a limit, and begins later on a remote store", () => {
  expect([1, 2, 3, 4, 5, 99].map((conflicts) => backoffMillis(conflicts, false))).toEqual([1, 2, 4, 8, 16, 32])
  expect([1, 2, 3, 4, 5, 99].map((conflicts) => backoffMillis(conflicts, true))).toEqual([0, 0, 0, 1, 2, 32])
})

it.for([
  ["unrelated waiters get a turn each", "a b a", "", 9, "a b"],
  ["a waiter links two groups", "a b c ab", "", 9, "c ab"],
  ["a busy spot delays only its waiters", "a b", "a", 9, "b"],
  ["no waiter passes an older one", "ab b c", "a", 9, "c"],
  ["an older waiter does not wait for a later one", "b ab", "a", 9, "b"],
  ["the last free turn takes all the rest", "a b c d", "", 2, "a bcd"],
  ["no turn is free", "a", "", 0, ""]
] as const)("%s", ([, waiters, busy, max, groups]) => {
  const wanted = waiters.split(" ").map((ranges) => ranges.split(""))
  expect(
    groupsOf(wanted, busy, max)
      .map((group) => [...group].join(""))
      .join(" ")
  ).toBe(groups)
})

it("a turn has at most maxTurnKeys spots", () => {
  const wanted = Array.from({ length: 100 }, (_, i) => [-1, i])
  expect(groupsOf(wanted, [], 9).map(({ size }) => size)).toEqual([maxTurnKeys])
})

/** Each sign is a turn of 10 ms. Before one with "+", another process has changed the key. */
it.for([
  ["a spot is hot for a moment", "", 0, 50, true],
  ["it cools without turns", "", 0, 200, false],
  ["it stays hot for its waiters", "", 1, 60_000, true],
  ["needed turns keep it hot", "++++", 0, 500, true],
  ["so do those between needless ones", "+--+--+--+--", 0, 500, true],
  ["a series of needless turns cools it", "++++------", 0, 10, false],
  ["no series keeps it hot for long", "+".repeat(999), 0, 6_000, false]
] as const)("%s", ([, turns, users, laterMillis, isStillHot]) => {
  const hotRanges = new HotRanges()
  const range = Object.assign(hotRanges.heat(rangeOf("a"), 0), { users })
  turns.split("").forEach((sign, i) => range.noteTurn(sign === "+", 10 * i, 10 * i + 10))
  expect(hotRanges.among({ keys: ["a", "b"], ranges: [] }, 10 * turns.length + laterMillis)).toEqual(
    isStillHot ? [range] : []
  )
})
