/** The vitest projects. `NAME.chaos.test.ts` belongs to `chaos`, and so on. All other test files belong to `quick`. */
import { isShortRun, leftOut } from "./shortRun.ts"

/** The projects that `npm test` leaves out. CONTRIBUTING.md says what they contain. */
export const slowProjects = ["browser", "ceph", "chaos", "laws", "processes", "simulation"]

const filesEndingIn = (suffix: string): Array<string> =>
  ["packages/*/test", "apps/*/test", "test"].map((folder) => `${folder}/**/*${suffix}`)

const selection = isShortRun ? { exclude: [...leftOut], setupFiles: "scripts/tests/sample.ts" } : {}

const slow = slowProjects.map((name) => ({ name, include: filesEndingIn(`.${name}.test.ts`), ...selection }))

export const projects = [
  { name: "quick", include: filesEndingIn(".test.ts"), exclude: slow.flatMap(({ include }) => include) },
  ...slow
]
