import { expect, it } from "vitest"
import type { Take } from "../../src/core/commits/Commit.ts"
import { mayReach, targetOf } from "../../src/core/commits/Writes.ts"

const take: Take = { _tag: "Take", from: "waiting/", limit: 1, to: "active/", suffix: "/run1" }

it("a take may reach each key that it can remove or write, and no other", () => {
  const reachable = ["waiting/a", targetOf(take, "waiting/a")]
  const others = ["active/a/run2", "active/a", "dead/a/run1"]
  expect([...reachable, ...others].filter((key) => mayReach(take, key))).toEqual(reachable)
  expect(reachable.filter((key) => mayReach({ ...take, to: undefined }, key))).toEqual(["waiting/a"])
})

it("the deletion of a range reaches its start, but not its end", () => {
  const keys = ["a", "b", "c", "d"]
  expect(keys.filter((key) => mayReach({ _tag: "DeleteRange", start: "b", end: "d" }, key))).toEqual(["b", "c"])
})
