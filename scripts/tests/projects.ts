/** The vitest projects. `NAME.chaos.test.ts` belongs to `chaos`, and so on. All other test files belong to `quick`. */
import { isShortRun, roundAt, roundNumber } from "./shortRun.ts"
import { filesEndingIn, slowProjects } from "./slowFiles.ts"

const selection = isShortRun
  ? { exclude: [...roundAt(roundNumber).leftOut], setupFiles: "scripts/tests/sample.ts" }
  : {}

const slow = slowProjects.map((name) => ({ name, include: filesEndingIn(`.${name}.test.ts`), ...selection }))

export const projects = [
  { name: "quick", include: filesEndingIn(".test.ts"), exclude: slow.flatMap(({ include }) => include) },
  ...slow
]
