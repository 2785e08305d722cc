/** `Situations` fails a simulation whose fixed seeds never reach a case that it is meant to cover. */
import { expect, it } from "vitest"
import { Situations } from "../support/Situations.ts"

it("`assertAllReached` throws for the fixed seeds until each situation was reached", () => {
  const situations = new Situations(["a join", "a gap"])
  situations.note("a join")
  situations.note("a join")
  situations.note("a gap", false)
  expect(() => situations.assertAllReached(true)).toThrow("\n0: a gap\n2: a join")
  situations.note("a gap")
  expect(() => situations.assertAllReached(true)).not.toThrow()
})

it("`assertAllReached` lets other seeds miss a situation", () => {
  expect(() => new Situations(["a gap"]).assertAllReached(false)).not.toThrow()
})
