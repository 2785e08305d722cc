/**
 * Tests the swarm's checker of strict serializability (`check.ts`) with handwritten histories. It must accept the valid
 * ones, and reject those with anomalies.
 */
import { expect, it } from "vitest"
import type { CommitRecord } from "../../../packages/domain/src/core/commits/Commit.ts"
import { drawPlan } from "../plan/drawPlan.ts"
import { check } from "./check.ts"
import { History, type Observation } from "./History.ts"

const at = (tick: number) => ({ tick, millis: tick })

const onRef = (start: number, end: number, row: string, args: Array<unknown>, result: unknown = null): Observation => ({
  who: "a process",
  steps: [{ is: "operation", id: 0, on: "ref", row, args }],
  start: at(start),
  end: at(end),
  outcome: "done",
  results: { 0: JSON.stringify(result) }
})

const update = (start: number, end: number, suffix: string) => onRef(start, end, "DRef.update", [suffix])
const get = (start: number, end: number, value: string) => onRef(start, end, "DRef.get", [], `initial${value}`)
const unknown: Observation = { ...update(1, 2, "a"), outcome: "unknown", results: undefined }
const expiring = onRef(1, 2, "DRef.set", ["initiala", { timeToLive: 10 }])
const newer = get(0, 3, "a")

type Call = readonly [on: "map" | "counter", row: string, ...args: Array<unknown>]

const transaction = (start: number, calls: Array<Call>, result: unknown = null): Observation => ({
  ...onRef(start, start + 1, "", [], result),
  steps: calls.map(([on, row, ...args], id) => ({ is: "operation", id, on, row, args }))
})

/** An entry is missing after some interrupted calls, and then it is back. */
const returningAfter = (...calls: Array<Call>): Array<Observation> => [
  transaction(1, [["map", "DMap.set", 1, "a", {}]]),
  { ...transaction(3, calls), outcome: "unknown", results: undefined, isInterrupted: true },
  transaction(5, [["map", "DMap.has", 1]], false),
  transaction(7, [["map", "DMap.has", 1]], true)
]
const takeFirst: Call = ["map", "DMap.takeFirst", {}]

const verdictOf = (observations: Array<Observation>, commits: History["commits"] = []) => {
  const history = new History(() => 0)
  history.commits.push(...commits)
  history.observations.push(...observations)
  return check(drawPlan(1), history, 0)?.kind
}

it.each(
  Object.entries({
    "concurrent updates in any order": [update(1, 3, "a"), update(2, 4, "b"), get(5, 6, "ba")],
    "an unknown outcome that takes effect late": [unknown, get(3, 4, ""), get(5, 6, "a")],
    "an unknown outcome that never takes effect": [unknown, get(3, 4, "")],
    "the requeue of an interrupted take": returningAfter(takeFirst),
    "either result of a read that overlaps an expiry time": [expiring, get(9, 13, "a"), get(10, 14, "")]
  })
)("accepts %s", (_, observations) => expect(verdictOf(observations)).toBeUndefined())

it.each(
  Object.entries<Array<Observation>>({
    "a lost update": [update(1, 3, "a"), update(2, 4, "b"), get(5, 6, "b")],
    "a stale read": [update(1, 2, "a"), get(3, 4, "")],
    "an order that contradicts the commit versions": [
      { ...update(1, 3, "a"), version: 1 },
      { ...update(2, 4, "b"), version: 2 },
      get(5, 6, "ba")
    ],
    "an unknown outcome that takes effect twice": [unknown, get(3, 4, "aa")],
    "a refused call that takes effect": [{ ...unknown, outcome: "refused" }, get(3, 4, "a")],
    "a call that still waits although the model would not": [{ ...unknown, outcome: "waits" }],
    "a watcher that sees an older state after a newer one": [
      update(1, 2, "a"),
      newer,
      { ...get(0, 4, ""), follows: newer }
    ],
    "a removal that is reversed": returningAfter(["map", "DMap.remove", 1]),
    "the requeue of a take that committed with an addition": returningAfter(takeFirst, ["counter", "DCounter.add", 1]),
    "an early expiry": [expiring, get(3, 4, "")],
    "a late expiry": [expiring, get(13, 14, "a")]
  })
)("rejects %s", (_, observations) => expect(verdictOf(observations)).toBe("no order"))

/** The log of one key, which is alternately set to the same value and deleted, at these times. */
const logAt = (...times: Array<number>): History["commits"] =>
  times.map((millis, version) => {
    const after = version % 2 === 0 ? { value: { bytes: Buffer.from("<100>") } } : undefined
    // The checker reads no other fields.
    return { millis, record: { version, changes: [{ key: "k", after }] } as unknown as CommitRecord }
  })

it.each([
  { verdict: undefined, when: "after an interrupted take", times: [1, 4, 5] },
  { verdict: "wrong commit", when: "after a removal before that take", times: [1, 2, 5] },
  { verdict: "wrong commit", when: "twice after one take", times: [1, 4, 5, 6, 7] }
])("the verdict is $verdict if only the log shows that an entry has returned $when", ({ times, verdict }) => {
  const observations: Array<Observation> = [
    transaction(0, [["map", "DMap.set", 1, "<100>", {}]]),
    { ...transaction(3, [takeFirst]), outcome: "unknown", results: undefined, isInterrupted: true }
  ]
  expect(verdictOf(observations, logAt(...times))).toBe(verdict)
})
