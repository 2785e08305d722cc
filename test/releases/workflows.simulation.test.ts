/**
 * A release begins random workflows, and the new code continues them, unchanged or after a random edit. Both use one
 * store in memory. `packages/domain/test/work/workflows/edits` has the stories and their laws.
 */
import { join } from "node:path"
import { it } from "vitest"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { weftOf } from "../../packages/domain/test/work/workflows/edits/interpret.ts"
import { judge } from "../../packages/domain/test/work/workflows/edits/judge.ts"
import { releases, withoutHistory } from "./Release.ts"

describeUnless(withoutHistory(), "no upgrade harms a random workflow", () => {
  for (const { folder, name } of releases.slice(1))
    it(`from ${name}`, { timeout: 7_200_000 }, async () => {
      const load = (file: string) => import(join(folder(), "packages/domain", file))
      const weft = weftOf(
        await load("src/data/collections/DSet.ts"),
        await load("test/support/FarStore.ts"),
        await load("src/work/workflows/WeftWorkflow.ts")
      )
      await judge({ ...weft, recordsPlaces: name !== "8045a955e" }, `releases/workflows -t ${name}`, 25)
    })
})
