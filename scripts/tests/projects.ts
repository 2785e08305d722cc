/** The vitest projects. `NAME.chaos.test.ts` belongs to `chaos`, and so on. All other test files belong to `quick`. */
import { isShortRun, roundAt, roundNumber } from "./shortRun.ts"
import { filesEndingIn, slowProjects } from "./slowFiles.ts"

const selection = isShortRun
  ? { exclude: [...roundAt(roundNumber).leftOut], setupFiles: "scripts/tests/sample.ts" }
  : {}

/** Some slow tests take half a minute on a quiet machine, and six times as long on a busy one. */
const testTimeout = 600_000

const slow = slowProjects.map((name) => ({
  name,
  include: filesEndingIn(`.${name}.test.ts`),
  testTimeout,
  ...selection
}))

export const projects = [
  { name: "quick", include: filesEndingIn(".test.ts"), exclude: slow.flatMap(({ include }) => include) },
  ...slow
]
