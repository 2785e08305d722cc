/**
 * `VersionGaps` decides whether a gap between the versions of this process's commits may be its own batch in flight
 * (local), or must be a commit of another process (foreign).
 */
import { expect, it } from "vitest"
import { VersionGaps } from "../../../src/stm/client/VersionGaps.ts"

/** The first commit after version 10 has received `version`. The second is in flight. */
const afterFirst = (version: number): VersionGaps => {
  const gaps = new VersionGaps()
  gaps.committed(version, 10, 1, 2)
  gaps.resolvedUpTo(1)
  return gaps
}

it("a gap that a later batch fills is local", () => {
  const gaps = afterFirst(12)
  expect([gaps.mayBeOwn(10, 1), gaps.mayBeOwn(10, 0), gaps.mayBeOwn(11, 0)]).toEqual([true, false, true])
  gaps.committed(11, 12, 0, 2)
  gaps.resolvedUpTo(2)
  expect(gaps.mayBeOwn(10, 0)).toBe(true)
})

it("a gap that the batches then in flight don't fill is foreign, even while newer batches are in flight", () => {
  const gaps = afterFirst(12)
  gaps.committed(13, 12, 1, 3)
  gaps.resolvedUpTo(2)
  expect([gaps.mayBeOwn(10, 1), gaps.mayBeOwn(11, 1)]).toEqual([false, true])
})

it("a gap that is too wide for the commits in flight is foreign immediately", () => {
  expect(afterFirst(13).mayBeOwn(10, 5)).toBe(false)
})
