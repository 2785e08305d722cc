/** Tests how `test:mutate` and `test:changed` find the changed lines and their tests. */
import { expect, it } from "vitest"
import { changedLines, nearestTests } from "../../scripts/tests/changedLines.ts"

it("a diff gives the new and changed lines of each file, but no removed ones", () => {
  const diff = [
    ["diff --git a.ts a.ts", "--- a.ts", "+++ a.ts", "@@ -3 +3 @@ const a", "-1", "+2", "@@ -9,2 +8,0 @@", "-3", "-4"],
    ["diff --git old.ts moved.ts", "rename from old.ts", "rename to moved.ts"],
    ["diff --git b.ts b.ts", "--- /dev/null", "+++ b.ts", "@@ -0,0 +1,2 @@", "+++ i", "+6"]
  ]
  expect(changedLines(diff.flat().join("\n"))).toEqual([
    { file: "a.ts", first: 3, last: 3 },
    { file: "b.ts", first: 1, last: 2 }
  ])
})

it("the nearest tests have the name of the source file, or else are in the nearest folder", () => {
  const [named, inFolder] = ["packages/a/test/core/codec.test.ts", "packages/a/test/data/maps.test.ts"]
  const tests = [named, inFolder, "packages/b/test/data/codec.test.ts"]
  expect(nearestTests("packages/a/src/data/Codec.ts", tests)).toEqual([named])
  expect(nearestTests("packages/a/src/data/map/DMap.ts", tests)).toEqual([inFolder])
  expect(nearestTests("packages/a/src/stm/Tx.ts", tests)).toEqual([])
})
